//! Clients that publish events to Kafka, NATS, AMQP 0-9-1, Redis and MQTT, as MinIO does.
//!
//! Always true: a message counts as published only after the broker has acknowledged it.
//!
//! Elsewhere: timeouts and reconnecting (`outbound::broker`), the options (`config::targets`), tests
//! with real brokers (`compat-tests/integrations/brokers`).

mod amqp;
mod amqp_transport;
mod kafka;
mod kafka_socket;
mod mqtt;
mod mqtt_reply;
mod mqtt_socket;
mod nats;
mod redis;

use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use minikv_base::env::task::{self, JoinHandle};
use minikv_model::object::target_kind::TargetKind;
use minikv_service::outbound::broker::{BrokerConnection, BrokerError, BrokerTarget};

/// The name under which brokers list this client.
const CLIENT_NAME: &str = "minikv";
const CLOSED: &str = "the connection to the broker was lost";

type Connected = Result<Box<dyn BrokerConnection>, BrokerError>;

pub fn connect(target: &BrokerTarget) -> BoxFuture<'_, Connected> {
    match target.settings.kind {
        TargetKind::Kafka => kafka::connect(target).boxed(),
        TargetKind::Nats => nats::connect(target).boxed(),
        TargetKind::Amqp => amqp::connect(target).boxed(),
        TargetKind::Redis => redis::connect(target).boxed(),
        TargetKind::Mqtt => mqtt::connect(target).boxed(),
        TargetKind::Webhook => ready(Err("a webhook is not a broker".into())).boxed(),
    }
}

/// The task that owns a socket. Dropping it closes the socket, even if the broker does not respond.
struct SocketTask(JoinHandle<()>);

impl SocketTask {
    fn spawn(work: impl Future<Output = ()> + Send + 'static) -> SocketTask {
        SocketTask(task::spawn(work.boxed()))
    }
}

impl Drop for SocketTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}
