//! The server side of a running backup: reads its rows and data over the HTTP port.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::Method;
use minikv_admin::backups::{BackedUpGroup, BackedUpStore, BackupBegun, ROUTE};
use minikv_base::env::task;
use minikv_node::backup::{RestoreError, check_groups};
use minikv_proto::backup::{Answer, Item, Read};
use minikv_service::tenancy::bandwidth::Bandwidth;
use minikv_state::entry::crc64;
use prost::Message;

use super::manifest::check_version;
use super::restore::groups_of;
use minikv_client::body::CallBody;
use minikv_client::exit::{Exit, Failure, FailureKind};
use minikv_client::{CliClient, ClientCall};

const MAX_RESPONSE_BYTES: usize = 16 << 20;

pub struct BackupSource {
    client: CliClient,
    bandwidth: Arc<Bandwidth>,
    pub begun: BackupBegun,
}

fn call(method: Method) -> ClientCall {
    ClientCall::new(method).service("minikv").path(ROUTE)
}

fn changed_on_its_way() -> Failure {
    Failure::new(
        Exit::Failure,
        "a response from the server was corrupted in transit",
    )
}

/// Fails unless a backup of the store that the server describes could be restored.
pub fn check_store(store: &BackedUpStore) -> Result<(), Failure> {
    check_version(store)?;
    let groups = groups_of(store).and_then(|groups| check_groups(&groups));
    groups.map_err(|error| {
        let why = match error {
            // Its own text is about a backup's rows, and none have been read yet.
            RestoreError::OtherRows(group) => {
                format!("group {group} is missing, out of place or malformed")
            }
            error => error.to_string(),
        };
        let what = format!("the server sent an invalid list of groups: {why}");
        Failure::new(Exit::Failure, what).fix("use the same version of minikv as the server")
    })
}

/// Also verifies the checksums of the items.
pub fn decode(frames: &[Bytes]) -> Result<Answer, Failure> {
    let bytes: Vec<u8> = frames.concat();
    let is_intact = |item: &Item| item.bytes.as_deref().map_or(0, crc64) == item.crc64;
    let answer = Answer::decode(Bytes::from(bytes)).ok();
    answer
        .filter(|answer| answer.items.iter().all(is_intact))
        .ok_or_else(changed_on_its_way)
}

/// Limits a request that has no timeout of its own, so that a dead connection cannot stop a schedule.
pub async fn in_time<T>(request: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let silent = |_| {
        Failure::new(
            Exit::Unavailable,
            "the server did not respond within a minute",
        )
    };
    tokio::time::timeout(Duration::from_secs(60), request)
        .await
        .map_err(silent)?
}

impl BackupSource {
    pub async fn begin(
        client: CliClient,
        bandwidth: Arc<Bandwidth>,
    ) -> Result<BackupSource, Failure> {
        let begun = in_time(client.send_json(call(Method::POST))).await?;
        // Switch to the retry policy for transfers only now. Each attempt to begin a backup pauses
        // writes, so that request must not be retried for long.
        let client = client.for_transfers()?;
        Ok(BackupSource {
            client,
            bandwidth,
            begun,
        })
    }

    pub async fn keep(&self) -> Result<(), Failure> {
        let call = call(Method::PUT).part(&self.begun.id);
        self.client.send(call).await.map(drop)
    }

    pub async fn end(&self) {
        let call = call(Method::DELETE).part(&self.begun.id);
        // If this fails, the server ends the backup by itself after five minutes.
        let _ = self.client.send(call.once()).await;
    }

    /// The first rows with `from <= key < to`.
    pub async fn rows(
        &self,
        of: &BackedUpGroup,
        from: Bytes,
        to: Bytes,
    ) -> Result<Answer, Failure> {
        let read = Read {
            from,
            to,
            ..Read::default()
        };
        self.retried(async || self.read(of, read.clone()).await)
            .await
    }

    /// Returns and verifies a non-empty prefix of these items.
    pub async fn items(&self, of: &BackedUpGroup, names: Vec<Bytes>) -> Result<Vec<Item>, Failure> {
        self.retried(async || self.verified(of, names.clone()).await)
            .await
    }

    async fn retried<T>(&self, read: impl AsyncFn() -> Result<T, Failure>) -> Result<T, Failure> {
        let mut backoff = self.client.backoff();
        loop {
            let failure = match read().await {
                Err(failure) if failure.kind != FailureKind::BackupEnded => failure,
                result => return result,
            };
            match failure.retry {
                Some(cause) if backoff.retry(cause).await => {}
                _ => return Err(failure),
            }
        }
    }

    async fn verified(&self, of: &BackedUpGroup, names: Vec<Bytes>) -> Result<Vec<Item>, Failure> {
        let read = Read {
            items: names.clone(),
            ..Read::default()
        };
        let items = self.read(of, read).await?.items;
        let is_right = |(item, name): (&Item, &Bytes)| item.name == name;
        match (1..=names.len()).contains(&items.len()) && items.iter().zip(&names).all(is_right) {
            true => Ok(items),
            false => Err(changed_on_its_way()),
        }
    }

    async fn read(&self, of: &BackedUpGroup, mut read: Read) -> Result<Answer, Failure> {
        (read.group, read.node) = (of.group, of.node);
        let body = CallBody::Bytes(read.encode_to_vec().into());
        let call = call(Method::POST).part(&self.begun.id).part("read").once();
        let (_, mut response) = self.client.stream(call.content(body, None)).await?;
        let (mut frames, mut len) = (Vec::new(), 0);
        while let Some(frame) = self.client.read(&mut response).await? {
            len += frame.len();
            if len > MAX_RESPONSE_BYTES {
                let what = "the server sent a response of over 16 MiB";
                return Err(Failure::new(Exit::Failure, what));
            }
            frames.push(frame);
        }
        self.bandwidth.wait_for(len).await;
        task::blocking(move || decode(&frames)).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn response_is_joined_from_its_frames_and_a_changed_item_is_rejected() {
        let item = Item {
            name: Bytes::from_static(b"name"),
            bytes: Some(Bytes::from(vec![7; 100])),
            crc64: crc64(&[7; 100]),
        };
        let answer = Answer {
            items: vec![item],
            ..Answer::default()
        };
        let in_frames =
            |bytes: &[u8]| decode(&Vec::from_iter(bytes.chunks(9).map(Bytes::copy_from_slice)));
        let mut bytes = answer.encode_to_vec();
        assert_eq!(in_frames(&bytes), Ok(answer));
        bytes[50] ^= 1;
        assert_eq!(in_frames(&bytes), Err(changed_on_its_way()));
    }

    #[test]
    fn invalid_list_of_groups_is_not_reported_as_wrong_rows() {
        let group = |group, digest: &str| BackedUpGroup {
            group,
            node: 1,
            term: 1,
            index: 1,
            digest: digest.repeat(16),
        };
        for second in [group(2, "00"), group(1, "zz")] {
            let store = BackedUpStore {
                cluster: String::new(),
                cluster_version: 1,
                floor_ms: None,
                ancestors: Vec::new(),
                groups: vec![group(0, "00"), second],
                keyring: None,
            };
            assert_eq!(
                check_store(&store).unwrap_err().what,
                "the server sent an invalid list of groups: group 1 is missing, out of place or malformed"
            );
        }
    }
}
