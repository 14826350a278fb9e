//! An authenticated connection to one Kafka broker, and the two requests that a producer needs.
//!
//! Only the library's protocol layer is used. Its client discards a response that names a pause, and
//! sends the stored record again.

use std::time::Duration;

use minikv_base::env::clock::{self, Instant};
use minikv_service::outbound::broker::{BrokerError, BrokerTarget, EventMessage, Stream};
use rskafka::client::error::ProtocolError;
use rskafka::client::{Credentials, SaslConfig};
use rskafka::messenger::Messenger;
use rskafka::protocol::messages::{
    MetadataRequest, MetadataRequestTopic, ProduceRequest, ProduceRequestPartitionData,
    ProduceRequestTopicData,
};
use rskafka::protocol::primitives::{Int16, Int32, NullableString, Records, String_};
use rskafka::protocol::record::{
    ControlBatchOrRecords, Record, RecordBatch, RecordBatchCompression, RecordBatchTimestampType,
};
use tokio::io::BufWriter;

use crate::CLIENT_NAME;

const MAX_RESPONSE_BYTES: usize = 4 << 20;
const ALL_IN_SYNC_REPLICAS: Int16 = Int16(-1);
const REPLICATION_TIMEOUT_MS: Int32 = Int32(30_000);
const NO_TOPIC: &str = "the broker's response omits the topic";

/// A host and a port.
pub type Address = (String, u16);
/// The leader of each partition, if it has one. Never empty.
pub type Leaders = Vec<Option<Address>>;

pub struct KafkaSocket {
    messenger: Messenger<BufWriter<Box<dyn Stream>>>,
    pub address: Address,
    /// The end of the pause that the broker last asked for.
    pub ready_at: Instant,
}

impl KafkaSocket {
    pub async fn open(
        target: &BrokerTarget,
        address: &Address,
    ) -> Result<KafkaSocket, BrokerError> {
        let settings = &target.settings;
        let stream = BufWriter::new(target.open_at(&address.0, address.1).await?);
        let mut messenger = Messenger::new(stream, MAX_RESPONSE_BYTES, CLIENT_NAME.into());
        messenger.sync_versions().await?;
        if let Some(username) = settings.get("username") {
            let login =
                Credentials::new(username.to_owned(), settings.value("password").to_owned());
            let sasl = match settings.value("sasl") {
                "scram-sha-256" => SaslConfig::ScramSha256(login),
                "scram-sha-512" => SaslConfig::ScramSha512(login),
                _ => SaslConfig::Plain(login),
            };
            messenger
                .do_sasl(sasl)
                .await
                .map_err(|cause| format!("authentication failed: {cause}"))?;
        }
        Ok(KafkaSocket {
            messenger,
            address: address.clone(),
            ready_at: clock::now(),
        })
    }

    /// Creates a missing topic, if the broker allows that.
    pub async fn leaders(
        &self,
        topic: &str,
    ) -> Result<Result<Leaders, ProtocolError>, BrokerError> {
        let request = MetadataRequest {
            topics: Some(vec![MetadataRequestTopic {
                name: String_(topic.to_owned()),
            }]),
            allow_auto_topic_creation: None,
        };
        let mut response = self.messenger.request(request).await?;
        let mut topic = response.topics.pop().ok_or(NO_TOPIC)?;
        if topic.partitions.is_empty() {
            return Ok(Err(topic
                .error
                .unwrap_or(ProtocolError::LeaderNotAvailable)));
        }
        topic
            .partitions
            .sort_by_key(|partition| partition.partition_index);
        let leaders = topic.partitions.iter().map(|partition| {
            let leader = response
                .brokers
                .iter()
                .find(|broker| broker.node_id == partition.leader_id)?;
            Some((leader.host.0.clone(), leader.port.0.try_into().ok()?))
        });
        Ok(Ok(leaders.collect()))
    }

    /// Returns the broker's error, or `None` once all in-sync replicas have the record.
    pub async fn produce(
        &mut self,
        topic: &str,
        partition: i32,
        message: &EventMessage,
    ) -> Result<Option<ProtocolError>, BrokerError> {
        let request = ProduceRequest {
            transactional_id: NullableString(None),
            acks: ALL_IN_SYNC_REPLICAS,
            timeout_ms: REPLICATION_TIMEOUT_MS,
            topic_data: vec![ProduceRequestTopicData {
                name: String_(topic.to_owned()),
                partition_data: vec![ProduceRequestPartitionData {
                    index: Int32(partition),
                    records: Records(vec![batch_of(message)]),
                }],
            }],
        };
        let response = self.messenger.request(request).await?;
        let pause_ms = response
            .throttle_time_ms
            .and_then(|ms| ms.0.try_into().ok());
        self.ready_at = clock::now() + Duration::from_millis(pause_ms.unwrap_or(0));
        let topic = response.responses.first().ok_or(NO_TOPIC)?;
        Ok(topic.partition_responses.first().ok_or(NO_TOPIC)?.error)
    }
}

fn batch_of(message: &EventMessage) -> RecordBatch {
    // Not the event's time, or the topic's retention could delete a late event at once.
    let now_ms = clock::cluster_ms().cast_signed();
    RecordBatch {
        records: ControlBatchOrRecords::Records(vec![Record {
            key: Some(message.key.clone().into_bytes()),
            value: Some(message.body()),
            headers: Vec::new(),
            offset_delta: 0,
            timestamp_delta: 0,
        }]),
        compression: RecordBatchCompression::NoCompression,
        timestamp_type: RecordBatchTimestampType::CreateTime,
        first_timestamp: now_ms,
        max_timestamp: now_ms,
        base_offset: 0,
        last_offset_delta: 0,
        partition_leader_epoch: 0,
        // The producer is not idempotent.
        producer_id: -1,
        producer_epoch: -1,
        base_sequence: -1,
        is_transactional: false,
    }
}
