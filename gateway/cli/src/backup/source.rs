//! The server side of a running backup: reads its rows and data over the HTTP port.

use bytes::Bytes;
use http::Method;
use minikv_admin::http::backups::{BackedUpGroup, BackupBegun, ROUTE};
use minikv_proto::backup::{Answer, Item, Read};
use minikv_state::entry::crc64;
use prost::Message;

use crate::client::body::CallBody;
use crate::client::{CliClient, ClientCall};
use crate::exit::{Exit, Failure};

pub struct BackupSource {
    client: CliClient,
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

impl BackupSource {
    pub async fn begin(client: CliClient) -> Result<BackupSource, Failure> {
        let begun = client.send_json(call(Method::POST)).await?;
        // Switch to the retry policy for transfers only now. Each attempt to begin a backup pauses
        // writes, so that request must not be retried for long.
        let client = client.for_transfers()?;
        Ok(BackupSource { client, begun })
    }

    pub async fn keep(&self) -> Result<(), Failure> {
        let call = call(Method::PUT).part(&self.begun.id);
        self.client.send(call).await.map(drop)
    }

    pub async fn end(&self) -> Result<(), Failure> {
        let call = call(Method::DELETE).part(&self.begun.id);
        self.client.send(call.once()).await.map(drop)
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
        self.read(of, read).await
    }

    /// Returns and verifies a non-empty prefix of these items.
    pub async fn items(&self, of: &BackedUpGroup, names: Vec<Bytes>) -> Result<Vec<Item>, Failure> {
        let read = Read {
            items: names.clone(),
            ..Read::default()
        };
        let items = self.read(of, read).await?.items;
        let is_right = |(item, name): (&Item, &Bytes)| {
            item.name == name && item.bytes.as_deref().map_or(0, crc64) == item.crc64
        };
        match (1..=names.len()).contains(&items.len()) && items.iter().zip(&names).all(is_right) {
            true => Ok(items),
            false => Err(changed_on_its_way()),
        }
    }

    async fn read(&self, of: &BackedUpGroup, mut read: Read) -> Result<Answer, Failure> {
        (read.group, read.node) = (of.group, of.node);
        let body = CallBody::Bytes(read.encode_to_vec().into());
        let call = call(Method::POST).part(&self.begun.id).part("read");
        let (_, answer) = self.client.send(call.content(body, None)).await?;
        Answer::decode(answer).map_err(|_| changed_on_its_way())
    }
}
