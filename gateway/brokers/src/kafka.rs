//! Produces to a Kafka topic: chooses the partition, finds its leader, and obeys quotas.
//!
//! A broker enforces a quota by storing the record, naming a pause in its response, and ignoring the
//! socket for that long.
//!
//! Always true:
//! * an object's events go to the partition that MinIO chooses, so they stay in order across a
//!   migration;
//! * a socket has one request at a time, so no request waits behind another one's pause.
//!
//! Elsewhere: the requests (`kafka_socket`), waiting for a pause (`outbound::broker`).

use std::time::Duration;

use async_trait::async_trait;
use minikv_base::env::clock::{self, Instant};
use minikv_service::outbound::broker::{
    BrokerConnection, BrokerError, BrokerTarget, Delivery, EventMessage,
};
use parking_lot::Mutex;
use rskafka::client::error::ProtocolError;

use crate::Connected;
use crate::kafka_socket::{Address, KafkaSocket, Leaders};

/// How long to retry while a topic is created, or a partition elects a leader.
const RETRY_TIME: Duration = Duration::from_secs(2);
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// Gives up on a server that does not respond in time to try the next one.
const SERVER_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_IDLE_SOCKETS: usize = 64;

struct Kafka {
    target: BrokerTarget,
    leaders: Mutex<Leaders>,
    /// The most recently used one is last.
    idle: Mutex<Vec<KafkaSocket>>,
}

pub async fn connect(target: &BrokerTarget) -> Connected {
    let leaders = find_leaders(target).await?;
    Ok(Box::new(Kafka {
        target: target.clone(),
        leaders: Mutex::new(leaders),
        idle: Mutex::default(),
    }))
}

/// Asks the configured servers in turn.
async fn find_leaders(target: &BrokerTarget) -> Result<Leaders, BrokerError> {
    let mut failure = "the URL has no server".into();
    for server @ (host, port) in &target.settings.servers {
        failure = match clock::timeout(SERVER_TIMEOUT, leaders_at(target, server)).await {
            Ok(Ok(leaders)) => return Ok(leaders),
            Ok(Err(error)) => error,
            Err(_) => format!("{host}:{port} does not respond").into(),
        };
    }
    Err(failure)
}

async fn leaders_at(target: &BrokerTarget, server: &Address) -> Result<Leaders, BrokerError> {
    let socket = KafkaSocket::open(target, server).await?;
    let (topic, started) = (target.settings.value("topic"), clock::now());
    loop {
        match socket.leaders(topic).await? {
            Ok(leaders) => return Ok(leaders),
            Err(error) if should_retry(error, started) => clock::sleep(RETRY_PAUSE).await,
            Err(error) => {
                return Err(format!("topic {topic} is missing or not accessible: {error}").into());
            }
        }
    }
}

fn should_retry(error: ProtocolError, started: Instant) -> bool {
    use ProtocolError::{LeaderNotAvailable, NotLeaderOrFollower, UnknownTopicOrPartition};
    matches!(
        error,
        LeaderNotAvailable | NotLeaderOrFollower | UnknownTopicOrPartition
    ) && started.elapsed() < RETRY_TIME
}

/// The magnitude of the key's FNV-1a hash as a signed number, modulo `count`.
fn partition_of(key: &str, count: usize) -> usize {
    let hash = key.bytes().fold(0x811c_9dc5_u32, |hash, byte| {
        (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193)
    });
    hash.cast_signed().unsigned_abs() as usize % count
}

impl Kafka {
    /// Returns the broker's error, or `None` if it stored the record.
    async fn produce(&self, message: &EventMessage) -> Result<Option<ProtocolError>, BrokerError> {
        let (partition, leader) = {
            let leaders = self.leaders.lock();
            let index = partition_of(&message.key, leaders.len());
            (i32::try_from(index)?, leaders[index].clone())
        };
        let Some(leader) = leader else {
            return Ok(Some(ProtocolError::LeaderNotAvailable));
        };
        if let Some(socket) = self.take_idle(&leader) {
            match self.produce_on(socket, partition, message).await {
                // Brokers close idle sockets.
                Err(error) => tracing::debug!(%error, "a Kafka connection ended"),
                response => return response,
            }
        }
        let socket = KafkaSocket::open(&self.target, &leader).await?;
        self.produce_on(socket, partition, message).await
    }

    fn take_idle(&self, leader: &Address) -> Option<KafkaSocket> {
        let mut idle = self.idle.lock();
        let index = idle
            .iter()
            .rposition(|socket| socket.address == *leader && socket.ready_at <= clock::now())?;
        Some(idle.remove(index))
    }

    async fn produce_on(
        &self,
        mut socket: KafkaSocket,
        partition: i32,
        message: &EventMessage,
    ) -> Result<Option<ProtocolError>, BrokerError> {
        let topic = self.target.settings.value("topic");
        let response = socket.produce(topic, partition, message).await?;
        let mut idle = self.idle.lock();
        if idle.len() == MAX_IDLE_SOCKETS {
            idle.remove(0);
        }
        idle.push(socket);
        Ok(response)
    }
}

#[async_trait]
impl BrokerConnection for Kafka {
    async fn publish(&self, message: &EventMessage) -> Result<Delivery, BrokerError> {
        let started = clock::now();
        loop {
            match self.produce(message).await? {
                None => return Ok(Delivery::Accepted),
                Some(ProtocolError::MessageTooLarge | ProtocolError::RecordListTooLarge) => {
                    return Ok(Delivery::TooLarge);
                }
                Some(error) if should_retry(error, started) => clock::sleep(RETRY_PAUSE).await,
                Some(error) => return Err(format!("Kafka rejected the event: {error}").into()),
            }
            let leaders = find_leaders(&self.target).await?;
            *self.leaders.lock() = leaders;
        }
    }

    fn paused_until(&self) -> Option<Instant> {
        self.idle.lock().iter().map(|socket| socket.ready_at).max()
    }
}
