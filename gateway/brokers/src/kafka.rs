//! Produces to a Kafka topic, and waits for all in-sync replicas.
//!
//! Always true: an object's events go to the partition that MinIO chooses, so they stay in order
//! across a migration.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use minikv_base::env::clock;
use minikv_service::outbound::broker::{BrokerConnection, BrokerError, BrokerTarget, EventMessage};
use rskafka::BackoffConfig;
use rskafka::chrono::DateTime;
use rskafka::client::partition::{Compression, PartitionClient, UnknownTopicHandling};
use rskafka::client::{Client, ClientBuilder, Credentials, SaslConfig};
use rskafka::record::Record;
use tokio::sync::OnceCell;

use crate::{CLIENT_NAME, Connected};

/// How long the library retries, for example while a partition elects a leader.
const RETRY_TIME: Duration = Duration::from_secs(2);

struct Kafka {
    client: Client,
    topic: String,
    /// Never empty. Each is connected on first use.
    partitions: Vec<OnceCell<PartitionClient>>,
}

pub async fn connect(target: &BrokerTarget) -> Connected {
    let settings = &target.settings;
    let mut builder = ClientBuilder::new(target.checked_servers().await?)
        .client_id(CLIENT_NAME)
        .backoff_config(BackoffConfig {
            deadline: Some(RETRY_TIME),
            ..BackoffConfig::default()
        });
    if let Some(tls) = &target.tls {
        builder = builder.tls_config(tls.config().clone());
    }
    if let Some(username) = settings.get("username") {
        let login = Credentials::new(username.to_owned(), settings.value("password").to_owned());
        builder = builder.sasl_config(match settings.value("sasl") {
            "scram-sha-256" => SaslConfig::ScramSha256(login),
            "scram-sha-512" => SaslConfig::ScramSha512(login),
            _ => SaslConfig::Plain(login),
        });
    }
    let (client, topic) = (builder.build().await?, settings.value("topic"));
    let mut count = partition_count(&client, topic).await?;
    if count == 0 {
        // Requesting a topic by name creates it, if the broker allows that.
        client
            .partition_client(topic, 0, UnknownTopicHandling::Retry)
            .await
            .map_err(|cause| format!("topic {topic} is missing or not accessible: {cause}"))?;
        count = partition_count(&client, topic).await?;
    }
    if count == 0 {
        return Err(format!("topic {topic} has no partitions yet").into());
    }
    Ok(Box::new(Kafka {
        client,
        topic: topic.to_owned(),
        partitions: (0..count).map(|_| OnceCell::new()).collect(),
    }))
}

async fn partition_count(client: &Client, name: &str) -> Result<usize, BrokerError> {
    let topics = client.list_topics().await?;
    Ok(topics
        .iter()
        .find(|topic| topic.name == name)
        .map_or(0, |topic| topic.partitions.len()))
}

/// The magnitude of the key's FNV-1a hash as a signed number, modulo `count`.
fn partition_of(key: &str, count: usize) -> usize {
    let hash = key.bytes().fold(0x811c_9dc5_u32, |hash, byte| {
        (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193)
    });
    hash.cast_signed().unsigned_abs() as usize % count
}

#[async_trait]
impl BrokerConnection for Kafka {
    async fn publish(&self, message: &EventMessage) -> Result<(), BrokerError> {
        let index = partition_of(&message.key, self.partitions.len());
        let number = i32::try_from(index)?;
        let connect = || {
            self.client
                .partition_client(self.topic.clone(), number, UnknownTopicHandling::Retry)
        };
        let partition = self.partitions[index].get_or_try_init(connect).await?;
        let record = Record {
            key: Some(message.key.clone().into_bytes()),
            value: Some(message.body()),
            headers: BTreeMap::new(),
            // Not the event's time, or the topic's retention could delete a late event at once.
            timestamp: DateTime::UNIX_EPOCH + Duration::from_millis(clock::cluster_ms()),
        };
        partition
            .produce(vec![record], Compression::NoCompression)
            .await?;
        Ok(())
    }
}
