//! Publishes to an AMQP 0-9-1 exchange, with publisher confirms.
//!
//! Always true: a channel has one unconfirmed message at a time. A returned message has no delivery
//! tag, so it could otherwise be attributed to another one.

use async_trait::async_trait;
use lapin::options::{BasicPublishOptions, ConfirmSelectOptions, ExchangeDeclareOptions};
use lapin::types::{AMQPValue, FieldTable};
use lapin::uri::{AMQPUri, SASLMechanism};
use lapin::{BasicProperties, Channel, Confirmation, Connection, ErrorKind, ExchangeKind};
use minikv_config::targets::TargetSettings;
use minikv_service::outbound::broker::{
    BrokerConnection, BrokerError, BrokerTarget, Delivery, EventMessage,
};
use parking_lot::Mutex;

use crate::{Connected, SocketTask, amqp_transport};

const TRANSIENT: u8 = 1;
const PERSISTENT: u8 = 2;
const PRECONDITION_FAILED: u16 = 406;

struct Amqp {
    connection: Connection,
    idle: Mutex<Vec<Channel>>,
    settings: TargetSettings,
    _socket: SocketTask,
}

pub async fn connect(target: &BrokerTarget) -> Connected {
    let settings = target.settings.clone();
    let mut login = AMQPUri::default();
    if let Some(vhost) = &settings.path {
        login.vhost.clone_from(vhost);
    }
    if let Some(username) = settings.get("username") {
        login.authority.userinfo.username = username.to_owned();
        login.authority.userinfo.password = settings.value("password").to_owned();
    } else if settings.get("client-cert").is_some() {
        login.query.auth_mechanism = Some(SASLMechanism::External);
    }
    let stream = target.open().await?;
    let (connection, socket) = amqp_transport::connect(stream, login).await?;
    Ok(Box::new(Amqp {
        connection,
        idle: Mutex::default(),
        settings,
        _socket: socket,
    }))
}

impl Amqp {
    async fn channel(&self) -> lapin::Result<Channel> {
        if let Some(channel) = self.idle.lock().pop() {
            return Ok(channel);
        }
        let channel = self.connection.create_channel().await?;
        channel
            .confirm_select(ConfirmSelectOptions::default())
            .await?;
        if let Some(kind) = self.settings.get("exchange-type") {
            let options = ExchangeDeclareOptions {
                durable: self.settings.is_on("durable"),
                auto_delete: self.settings.is_on("auto-delete"),
                ..ExchangeDeclareOptions::default()
            };
            let exchange = self.settings.value("exchange").into();
            let kind = ExchangeKind::Custom(kind.to_owned());
            channel
                .exchange_declare(exchange, kind, options, FieldTable::default())
                .await?;
        }
        Ok(channel)
    }

    fn properties(&self, message: &EventMessage) -> BasicProperties {
        let mut headers = FieldTable::default();
        for (name, value) in [
            ("minio-bucket", &*message.bucket),
            ("minio-event", message.event),
        ] {
            headers.insert(name.into(), AMQPValue::LongString(value.into()));
        }
        let is_persistent = self.settings.is_on("persistent");
        BasicProperties::default()
            .with_content_type("application/json".into())
            .with_delivery_mode(if is_persistent { PERSISTENT } else { TRANSIENT })
            .with_headers(headers)
    }
}

/// RabbitMQ closes only the channel, with a code that has other causes too.
fn is_too_large(error: &lapin::Error) -> bool {
    let ErrorKind::ProtocolError(error) = error.kind() else {
        return false;
    };
    error.get_id() == PRECONDITION_FAILED
        && error.get_message().as_str().contains("- message size ")
}

#[async_trait]
impl BrokerConnection for Amqp {
    async fn publish(&self, message: &EventMessage) -> Result<Delivery, BrokerError> {
        let channel = self.channel().await?;
        let confirming = async {
            channel
                .basic_publish(
                    self.settings.value("exchange").into(),
                    self.settings.value("routing-key").into(),
                    BasicPublishOptions {
                        mandatory: self.settings.is_on("mandatory"),
                        immediate: false,
                    },
                    &message.body(),
                    self.properties(message),
                )
                .await?
                .await
        };
        let confirmation = match confirming.await {
            Err(error) if is_too_large(&error) => return Ok(Delivery::TooLarge),
            result => result?,
        };
        match confirmation {
            Confirmation::Ack(None) => {
                self.idle.lock().push(channel);
                Ok(Delivery::Accepted)
            }
            Confirmation::Ack(Some(_)) => {
                Err("no queue is bound to this exchange and routing key; bind one".into())
            }
            Confirmation::Nack(_) | Confirmation::NotRequested => {
                Err("the broker rejected the event; its queue may be full".into())
            }
        }
    }
}
