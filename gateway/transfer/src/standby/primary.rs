//! The primary of a standby, reached over its HTTP port.
//!
//! Always true: requests are retried only briefly. The caller limits their time, and verifies rows and data.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::{FutureExt, TryFutureExt};
use http::Method;
use minikv_admin::backups::{self, BackupBegun};
use minikv_admin::standby_record::{StandbyCounter, StandbyList, StandbyReport};
use minikv_admin::standbys;
use minikv_model::object::encryption::stored_ring::StoredRing;
use minikv_node::ClusterVersion;
use minikv_node::backup::BackupPoint;
use minikv_node::standby::{Primary, PrimaryError, PrimaryReply, StandbyStatus};
use minikv_proto::backup::{Answer, Read};
use minikv_proto::standby::{Compare, Difference};
use minikv_service::tenancy::bandwidth::TenantBandwidth;
use parking_lot::Mutex;
use prost::Message;

use crate::backup::restore::groups_of;
use minikv_client::body::CallBody;
use minikv_client::connection::ServerConnection;
use minikv_client::exit::{Exit, Failure, chain};
use minikv_client::local_standby::copy_age_ms;
use minikv_client::output::Output;
use minikv_client::{CliClient, ClientCall};

const MAX_RESPONSE_BYTES: usize = 16 << 20;

pub struct HttpPrimary {
    client: CliClient,
    address: String,
    /// The standby's name and directory.
    name: String,
    dir: PathBuf,
    /// The key ring of the last hold. It is parsed only once the cluster version is known to be supported.
    keyring: Mutex<Option<String>>,
    open_hold: Mutex<Option<u64>>,
    limit: TenantBandwidth,
    received: AtomicU64,
    output: Output,
}

fn call(method: Method, route: &str) -> ClientCall {
    ClientCall::new(method).service("minikv").path(route)
}

fn hold_call(method: Method, hold: u64) -> ClientCall {
    call(method, backups::ROUTE).part(&hold.to_string())
}

fn failed(error: impl std::error::Error) -> Failure {
    Failure::new(Exit::Failure, chain(&error))
}

fn reply<'a, T>(work: impl Future<Output = Result<T, Failure>> + Send + 'a) -> PrimaryReply<'a, T> {
    work.map_err(|failure| PrimaryError(failure.what)).boxed()
}

impl HttpPrimary {
    pub fn new(
        server: &ServerConnection,
        name: String,
        dir: &Path,
        bytes_per_second: u64,
        output: Output,
    ) -> Result<HttpPrimary, Failure> {
        let limit = TenantBandwidth::default();
        limit.set(bytes_per_second);
        Ok(HttpPrimary {
            client: CliClient::admin(server.clone())?,
            address: server.http.to_string(),
            name,
            dir: dir.to_owned(),
            keyring: Mutex::default(),
            open_hold: Mutex::default(),
            limit,
            received: AtomicU64::new(0),
            output,
        })
    }

    /// Checks a new standby's name, address and key, and the server's version, and changes nothing.
    pub(crate) async fn check_access(&self) -> Result<(), Failure> {
        let checked = async {
            let list = self
                .client
                .send_json::<StandbyList>(call(Method::GET, standbys::ROUTE))
                .await?;
            // No hold has this ID, but the route needs the root key and a private connection.
            self.client
                .send(hold_call(Method::PUT, 0))
                .await
                .map(|_| list)
        };
        let list = checked.await.map_err(|failure| match failure.exit {
            Exit::Denied => failure.fix("set MINIKV_ROOT_ACCESS_KEY and MINIKV_ROOT_SECRET_KEY to the primary's root key, and use HTTPS between machines"),
            Exit::Failure if failure.code.is_none() => failure,
            _ => failure.fix("check that the primary runs and supports standbys, and that the URL names its HTTP port (9001), with https:// if it uses TLS"),
        })?;
        self.require_new_name(&list)
    }

    async fn exchange<T: Message + Default>(
        &self,
        call: ClientCall,
        request: Vec<u8>,
    ) -> Result<T, Failure> {
        let call = call.content(CallBody::Bytes(request.into()), None);
        let mut backoff = self.client.backoff();
        loop {
            let failure = match self.download(call.clone()).await {
                Ok(response) => return T::decode(response).map_err(failed),
                Err(failure) => failure,
            };
            match failure.retry {
                Some(cause) if backoff.retry(cause).await => {}
                _ => return Err(failure),
            }
        }
    }

    /// Reads a response no faster than the limit, and counts its bytes as they pass.
    async fn download(&self, call: ClientCall) -> Result<Bytes, Failure> {
        let (_, mut body) = self.client.stream(call).await?;
        let mut response = Vec::new();
        while let Some(data) = self.client.read(&mut body).await? {
            if response.len() + data.len() > MAX_RESPONSE_BYTES {
                let what = format!("{} sent a response of over 16 MiB", self.address);
                return Err(Failure::new(Exit::Failure, what));
            }
            response.extend_from_slice(&data);
            let mut left = data.len();
            while left > 0 {
                let piece = self.limit.download.next_piece(left).await;
                self.received.fetch_add(piece as u64, Ordering::Relaxed);
                left -= piece;
            }
        }
        Ok(response.into())
    }

    async fn send_report(&self, status: &StandbyStatus, advance: bool) -> Result<u64, Failure> {
        let report = StandbyReport {
            id: format!("{:016x}", status.id),
            name: self.name.clone(),
            store: status.cluster.map(|id| format!("{id:032x}")),
            counter: status.counter,
            advance,
            copy_age_ms: copy_age_ms(status),
            missing_items: status.missing_items,
            supported_version: ClusterVersion::NEWEST.0,
        };
        let body = CallBody::Bytes(serde_json::json!(report).to_string().into());
        let call = call(Method::POST, standbys::ROUTE).content(body, None);
        Ok(self.client.send_json::<StandbyCounter>(call).await?.counter)
    }

    /// A name that the primary knows suggests that the standby's disk is not mounted.
    fn require_new_name(&self, list: &StandbyList) -> Result<(), Failure> {
        let (name, dir) = (&self.name, self.dir.display());
        if list.standbys.iter().all(|known| known.name != *name) {
            return Ok(());
        }
        Err(Failure::new(Exit::Precondition, format!("the primary already has a standby named {name}, but it is not in {dir}"))
            .fix(format!("mount its disk, choose another --name, or start over after running `minikv restore --forget {name}` on the primary")))
    }

    /// Ends the hold of an interrupted round.
    pub(crate) async fn release_open_hold(&self) {
        let open = self.open_hold.lock().take();
        if let Some(hold) = open {
            // If this fails, the server ends it after five minutes.
            let _ = tokio::time::timeout(Duration::from_secs(5), self.release(hold)).await;
        }
    }
}

impl Primary for HttpPrimary {
    fn address(&self) -> String {
        self.address.clone()
    }

    fn hold(&self) -> PrimaryReply<'_, BackupPoint> {
        reply(async move {
            self.release_open_hold().await;
            let BackupBegun {
                id,
                paused_ms,
                store,
                ..
            } = self
                .client
                .send_json(call(Method::POST, backups::ROUTE))
                .await?;
            let id = id.parse().map_err(failed)?;
            *self.open_hold.lock() = Some(id);
            self.keyring.lock().clone_from(&store.keyring);
            Ok(BackupPoint {
                id,
                cluster: u128::from_str_radix(&store.cluster, 16).map_err(failed)?,
                version: ClusterVersion(store.cluster_version),
                groups: groups_of(&store)?,
                paused: Duration::from_millis(paused_ms),
                floor_ms: store.floor_ms,
            })
        })
    }

    fn keep(&self, hold: u64) -> PrimaryReply<'_, ()> {
        reply(self.client.send(hold_call(Method::PUT, hold)).map_ok(drop))
    }

    fn release(&self, hold: u64) -> PrimaryReply<'_, ()> {
        *self.open_hold.lock() = None;
        reply(
            self.client
                .send(hold_call(Method::DELETE, hold))
                .map_ok(drop),
        )
    }

    fn read(&self, hold: u64, read: Read) -> PrimaryReply<'_, Answer> {
        reply(self.exchange(
            hold_call(Method::POST, hold).part("read"),
            read.encode_to_vec(),
        ))
    }

    fn compare(&self, request: Compare) -> PrimaryReply<'_, Difference> {
        reply(self.exchange(
            call(Method::POST, backups::COMPARE_ROUTE),
            request.encode_to_vec(),
        ))
    }

    fn advance_counter<'a>(&'a self, status: &'a StandbyStatus) -> PrimaryReply<'a, Option<u64>> {
        reply(self.send_report(status, true).map(|sent| match sent {
            Err(failure) if failure.code.as_deref() == Some(standbys::ROLLED_BACK) => Ok(None),
            counter => counter.map(Some),
        }))
    }

    fn save_keyring(&self) -> PrimaryReply<'_, ()> {
        reply(async move {
            let ring = self.keyring.lock().as_deref().map(StoredRing::parse);
            let saved = super::keyring::save(&self.dir, ring.transpose().map_err(failed)?).await;
            if let Some(old) =
                saved.map_err(|cause| Failure::io("cannot save the key ring", &cause))?
            {
                let what = format!(
                    "the primary's key ring is external, or lacks keys that the standby's may have; the standby's is now {}",
                    old.display()
                );
                self.output.hint(
                    &what,
                    "check `minikv key list` on the primary, and move that file to a safe place",
                );
            }
            Ok(())
        })
    }

    fn report<'a>(&'a self, status: &'a StandbyStatus) -> PrimaryReply<'a, ()> {
        reply(self.send_report(status, false).map_ok(drop))
    }

    fn received_bytes(&self) -> u64 {
        self.received.load(Ordering::Relaxed)
    }
}
