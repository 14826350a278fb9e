//! Asks every peer to confirm this node's boot, and confirms theirs.
//!
//! ```text
//!   start ── Boot (number, nonce, all known boots) ──> peer: checks it, records it, fsyncs ── Booted ──> confirmed
//!            sent to every peer periodically, so no event such as "connected" has to be detected
//!
//!   If the peer knows a different boot of this node, it returns that boot, and this node checks its own boot history.
//!   If the boot is there, it retries and says so. If not, that boot ran on a different disk, and the node is excluded
//! ```
//! Always true:
//! * a peer's boot is on disk, in both copies, before it is confirmed. A confirmation is a promise
//!   that must survive a power failure;
//! * the table of boots and addresses is sent only if the peer has not recorded it yet;
//! * a node responds as soon as it starts, before its groups are open and before it is confirmed
//!   itself. After a power failure on all nodes, one of them has to go first;
//! * a node that any peer has rejected no longer participates in anything and confirms no other
//!   node;
//! * a node that was declared lost when the cluster lost its majority is not confirmed, and is told
//!   why (`recovered`).
//!
//! Elsewhere: the rules (`known`), the file (`table_file`), the callers of `may_take_part`
//! (`peer_requests`).

use std::collections::BTreeSet;
use std::io;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use minikv_base::env::clock;
use minikv_base::env::disk::Disk;
use minikv_base::ids::{GroupId, NodeId};
use minikv_base::jobs::{Job, JobError, Jobs};
use minikv_cluster::replica::peers::{PeerError, Peers};
use minikv_proto::peer::{self, peer_request, reply};
use minikv_state::cluster_version::ClusterVersion;
use parking_lot::Mutex;
use prost::Message;

use super::addresses::Addresses;
use super::builds::Builds;
use super::confirmations::Confirmations;
use super::known::{BootVerdict, KnownBoots};
use super::markers::Markers;
use super::number::{Boot, BootHistory};
use super::recovered::Recovered;
use super::table_file::{self, BootsRow};
use super::wire::{
    MalformedBoot, boot_from_wire, boot_to_wire, nonce_to_wire, table_from_wire, table_to_wire,
};
use crate::StartError;
use crate::exclusion::Exclusion;

/// The timeout for a peer's response. The peer fsyncs four times before it responds.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// Delay after a request that got no response or no confirmation.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// The interval at which the request is repeated after a confirmation, because the peer may learn
/// of other boots later.
const REPEAT_INTERVAL: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(10);
/// Within those bounds, the interval grows with the cluster, which keeps the rate of messages low.
const REPEAT_INTERVAL_PER_PEER: Duration = Duration::from_secs(1);

/// Why a boot was not confirmed. The request is retried.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ExchangeError {
    /// This node is excluded, for the given reason.
    #[error("{0}")]
    Excluded(String),
    #[error(transparent)]
    Unreadable(#[from] MalformedBoot),
    #[error("the response came from an earlier boot of the peer")]
    Outdated,
    #[error("the peer sent an unexpected response")]
    OtherAnswer,
    #[error(
        "node {0} runs a release before 0.6, and cannot take part in this cluster; restart it with the release that the other nodes run"
    )]
    TooOld(u64),
    #[error("the peer was declared lost during cluster recovery")]
    GivenUp,
    #[error(
        "another recovery has already advanced the cluster to incarnation {0}; check the cluster's status"
    )]
    LaterIncarnation(u64),
    #[error("failed to write the boot table: {0}")]
    NotWritten(#[source] io::Error),
    #[error(transparent)]
    Peer(#[from] PeerError),
}

/// Reports the result of one exchange. A peer that is offline, has restarted or was declared lost
/// is not a failure of the job.
pub(crate) fn report_exchange(job: &Job, error: Option<&ExchangeError>) {
    match error {
        Some(error @ (ExchangeError::NotWritten(_) | ExchangeError::Unreadable(_))) => {
            job.failed(JobError::transient(error));
        }
        Some(error @ ExchangeError::TooOld(_)) => job.failed(JobError::persistent(error)),
        _ => job.succeeded(),
    }
}

/// See the module documentation.
pub(crate) struct BootExchange {
    node: NodeId,
    own: BootHistory,
    /// The nodes that this one was founded with or contacted to join.
    founders: BTreeSet<NodeId>,
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    known: Mutex<KnownBoots>,
    addresses: Mutex<Addresses>,
    recovered: Mutex<Recovered>,
    confirmations: Mutex<Confirmations>,
    exclusion: Arc<Exclusion>,
    /// Ensures that only one task at a time writes the file.
    writing: tokio::sync::Mutex<()>,
    jobs: Jobs,
    pub builds: Builds,
}

impl BootExchange {
    /// Reads the known boots. A node that has never known a peer has no file.
    pub(crate) fn open(
        disk: Arc<dyn Disk>,
        dir: &Path,
        node: NodeId,
        own: BootHistory,
        founders: BTreeSet<NodeId>,
    ) -> Result<BootExchange, StartError> {
        let (known, addresses, recovered) = table_file::read(&*disk, dir)?;
        let exclusion = Exclusion::default();
        if recovered.refuses(node) {
            exclusion.exclude(recovered.words(node));
        }
        Ok(BootExchange {
            node,
            own,
            confirmations: Mutex::new(Confirmations::new(node, founders.clone())),
            founders,
            disk,
            dir: dir.to_owned(),
            known: Mutex::new(known),
            addresses: Mutex::new(addresses),
            recovered: Mutex::new(recovered),
            exclusion: Arc::new(exclusion),
            writing: tokio::sync::Mutex::new(()),
            jobs: Jobs::default(),
            builds: Builds::new(ClusterVersion::OLDEST, ClusterVersion::NEWEST),
        })
    }

    /// Records this node's own address and those given by an operator. Durable on return.
    pub(crate) async fn set_addresses(
        &self,
        own: &str,
        named: &[(u64, String)],
    ) -> Result<(), ExchangeError> {
        let number = self.own().number;
        let change = |addresses: &mut Addresses, _: &mut Recovered| {
            addresses.learn(self.node, number, own);
            for (node, address) in named {
                addresses.correct(NodeId(*node), address);
            }
        };
        self.keep(KnownBoots::default(), change).await
    }

    /// The addresses of all known nodes.
    pub(crate) fn addresses(&self) -> Addresses {
        self.addresses.lock().clone()
    }

    /// The nodes that continued after the cluster last lost its majority.
    pub(crate) fn recovered(&self) -> Recovered {
        self.recovered.lock().clone()
    }

    /// Whether a node was declared lost in that recovery.
    pub(crate) fn refuses(&self, node: NodeId) -> bool {
        self.recovered.lock().refuses(node)
    }

    /// Permanently rejects the nodes that are declared lost. Durable on return.
    pub(crate) async fn give_up(&self, others: &Recovered) -> Result<(), ExchangeError> {
        self.hear_of_recovery(others).await?;
        let known = self.recovered();
        match known == *others {
            true => Ok(()),
            false => Err(ExchangeError::LaterIncarnation(known.incarnation)),
        }
    }

    /// Adopts a later incarnation of the cluster. If it does not include this node, the node is
    /// excluded.
    async fn hear_of_recovery(&self, heard: &Recovered) -> Result<(), ExchangeError> {
        if heard.incarnation <= self.recovered.lock().incarnation {
            return Ok(());
        }
        let learn = |_: &mut Addresses, known: &mut Recovered| known.learn(heard);
        // Persist first, so that the node still knows after a restart. A disk that cannot store
        // this cannot store entries either.
        let kept = self.keep(KnownBoots::default(), learn).await;
        if heard.refuses(self.node) {
            self.exclusion.exclude(heard.words(self.node));
        }
        kept
    }

    pub(crate) fn own(&self) -> Boot {
        self.own.boot
    }

    /// Whether a newer boot of this peer is known.
    pub(crate) fn is_outdated(&self, from: NodeId, number: u64) -> bool {
        self.known.lock().is_outdated(from, number)
    }

    /// Whether this is the peer's latest known boot. If so, this node has confirmed it and ignores
    /// the peer's earlier boots.
    pub(crate) fn is_newest(&self, from: NodeId, number: u64) -> bool {
        self.known.lock().is_newest(from, number)
    }

    /// Number of the newest boot of this peer that this node knows of. 0: none.
    pub(crate) fn newest_known(&self, node: NodeId) -> u64 {
        self.known.lock().newest(node)
    }

    /// Every node known to this one, from this run or earlier ones.
    pub(crate) fn known_nodes(&self) -> Vec<NodeId> {
        self.known.lock().iter().map(|(node, _)| node).collect()
    }

    pub(crate) fn founders(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.founders.iter().copied()
    }

    /// Whether this boot is confirmed for a group. See `Confirmations::suffice`.
    pub(crate) fn may_take_part(
        &self,
        group: GroupId,
        catching_up: Option<BTreeSet<NodeId>>,
        voters: impl FnOnce() -> Vec<BTreeSet<NodeId>>,
    ) -> bool {
        if self.exclusion.reason().is_some() {
            return false;
        }
        minikv_base::planted!("boot-not-confirmed-before-vote" => return true);
        self.confirmations
            .lock()
            .suffice(group, catching_up, voters)
    }

    /// Whether any peer has confirmed this boot within this time.
    pub(super) fn was_confirmed_within(&self, time: Duration) -> bool {
        self.confirmations
            .lock()
            .latest
            .is_some_and(|at| at.elapsed() < time)
    }

    pub(super) fn markers(&self) -> Markers {
        Markers::new(self.disk.clone(), &self.dir)
    }

    /// Resolves once a peer has rejected this node. Supports one waiting task.
    pub(crate) fn excluded(&self) -> impl Future<Output = String> + Send + 'static {
        let exclusion = self.exclusion.clone();
        async move { exclusion.wait().await }
    }

    /// Why a peer rejected this node, if one did.
    pub(crate) fn exclusion(&self) -> Option<String> {
        self.exclusion.reason()
    }

    /// Excludes this process from all further participation.
    pub(crate) fn exclude(&self, why: String) {
        self.exclusion.exclude(why);
    }

    /// The response to a gateway's greeting.
    pub(crate) fn to_gateway(&self) -> peer::Greeted {
        peer::Greeted {
            number: self.own().number,
            nonce: nonce_to_wire(self.own()),
            addresses: self.addresses().to_wire(),
            ..peer::Greeted::default()
        }
    }

    /// Records a node's boot and the addresses that it knows. Used on a gateway, which confirms no
    /// boots.
    pub(crate) async fn take_greeted(
        &self,
        from: NodeId,
        greeted: &peer::Greeted,
    ) -> Result<(), ExchangeError> {
        let run = boot_from_wire(greeted.number, &greeted.nonce)?;
        let run = [(from, run)].into_iter().collect();
        self.learn(from, run, &greeted.addresses).await
    }

    /// Makes the exchanges with peers report to `jobs`.
    pub(crate) fn with_jobs(mut self, jobs: Jobs) -> BootExchange {
        self.jobs = jobs;
        self
    }

    /// Registers the job of the loop that exchanges boots with `peer`.
    pub(crate) fn register_job(&self, peer: NodeId) -> Job {
        self.jobs
            .register_for("boot-exchange", format!("node {}", peer.0))
    }

    fn exclude_this(&self, by: NodeId, known: Boot) {
        self.exclusion.exclude(format!(
            "node {} is refused: node {} has seen its boot number {}, which is not in this disk's history (this is boot number {}). The disk is an old copy, or another disk with the same node ID, and may be missing writes that the node acknowledged. Empty the data directory and join as a new node: `minikv server --join TOKEN@HOST:9002`",
            self.node.0, by.0, known.number, self.own.boot.number
        ));
    }

    /// Adds the boots and addresses that a peer knows. Durable on return.
    async fn learn(
        &self,
        from: NodeId,
        theirs: KnownBoots,
        addresses: &[peer::KnownAddress],
    ) -> Result<(), ExchangeError> {
        let of_this = theirs.iter().find(|(node, _)| *node == self.node);
        let is_foreign = |(_, boot): &(NodeId, Boot)| !self.own.contains(*boot);
        let foreign =
            minikv_base::planted!("boot-number-ignored", None, of_this.filter(is_foreign));
        if let Some((_, known)) = foreign {
            self.exclude_this(from, known);
        }
        let addresses = Addresses::of_wire(addresses);
        self.keep(theirs, |all, _| all.learn_all(&addresses)).await
    }

    /// Merges `boots` into the known boots, and applies `change` to the addresses and the recovery
    /// state. Durable on return.
    async fn keep(
        &self,
        boots: KnownBoots,
        change: impl FnOnce(&mut Addresses, &mut Recovered),
    ) -> Result<(), ExchangeError> {
        let _alone = self.writing.lock().await;
        let mut all = self.known.lock().clone();
        let others = boots.iter().filter(|(node, _)| *node != self.node);
        others.for_each(|(node, boot)| all.learn(node, boot));
        let mut reached = self.addresses.lock().clone();
        let mut recovered = self.recovered();
        change(&mut reached, &mut recovered);
        let is_known = all == *self.known.lock() && reached == *self.addresses.lock();
        if is_known && recovered == *self.recovered.lock() {
            return Ok(());
        }
        let row = BootsRow {
            nodes: table_to_wire(&all),
            addresses: reached.to_wire(),
            recovered: recovered.to_wire(),
        };
        let written = table_file::write(self.disk.clone(), &self.dir, &row).await;
        written.map_err(ExchangeError::NotWritten)?;
        *self.known.lock() = all;
        *self.addresses.lock() = reached;
        *self.recovered.lock() = recovered;
        Ok(())
    }

    fn table(&self) -> Vec<peer::KnownBoot> {
        table_to_wire(&self.known.lock())
    }

    /// The digest of the known boots and addresses, and the rows unless that digest is `known`.
    fn rows_unless(&self, known: u64) -> (u64, BootsRow) {
        let rows = BootsRow {
            nodes: self.table(),
            addresses: self.addresses().to_wire(),
            recovered: None,
        };
        let digest = xxhash_rust::xxh3::xxh3_64(&rows.encode_to_vec()).max(1);
        (
            digest,
            if digest == known {
                BootsRow::default()
            } else {
                rows
            },
        )
    }

    fn repeat_interval(&self) -> Duration {
        let peers = self.known.lock().iter().count() as u32;
        (REPEAT_INTERVAL_PER_PEER * peers).clamp(*REPEAT_INTERVAL.start(), *REPEAT_INTERVAL.end())
    }

    /// Confirms a peer's boot, or responds with the conflicting boot that this node knows.
    pub(crate) async fn answer(
        &self,
        from: NodeId,
        asked: peer::Boot,
    ) -> Result<peer::Booted, ExchangeError> {
        if let Some(reason) = self.exclusion.reason() {
            return Err(ExchangeError::Excluded(reason));
        }
        let heard = Recovered::of_wire(asked.recovered.as_ref());
        self.hear_of_recovery(&heard).await?;
        if self.refuses(from) {
            return Ok(peer::Booted {
                number: self.own().number,
                nonce: nonce_to_wire(self.own()),
                recovered: self.recovered().to_wire(),
                ..peer::Booted::default()
            });
        }
        let theirs = boot_from_wire(asked.number, &asked.nonce)?;
        let mut table = table_from_wire(&asked.table)?;
        let after = asked
            .after
            .and_then(|row| boot_from_wire(row.number, &row.nonce).ok());
        let verdict = self.known.lock().judge(from, theirs, after);
        if verdict == BootVerdict::Accepted {
            table.learn(from, theirs);
            self.learn(from, table, &asked.addresses).await?;
        }
        // Check again: two runs of the same node may have sent requests concurrently.
        let verdict = self.known.lock().judge(from, theirs, after);
        let (digest, rows) = self.rows_unless(asked.known_digest);
        Ok(peer::Booted {
            number: self.own().number,
            nonce: nonce_to_wire(self.own()),
            instead: match verdict {
                BootVerdict::Accepted => None,
                BootVerdict::Refused { known } => Some(boot_to_wire(from, known)),
            },
            table: rows.nodes,
            addresses: rows.addresses,
            recovered: self.recovered().to_wire(),
            digest,
            newest: self.builds.newest.0,
        })
    }

    /// Processes a peer's response. If the peer did not confirm this boot, returns the other boot
    /// of this node that the peer knows.
    async fn take_answer(
        &self,
        from: NodeId,
        answer: peer::Booted,
        peers: &dyn Peers,
    ) -> Result<Option<Boot>, ExchangeError> {
        let heard = Recovered::of_wire(answer.recovered.as_ref());
        self.hear_of_recovery(&heard).await?;
        if let Some(reason) = self.exclusion.reason() {
            return Err(ExchangeError::Excluded(reason));
        }
        if self.refuses(from) {
            return Err(ExchangeError::GivenUp);
        }
        let theirs = boot_from_wire(answer.number, &answer.nonce)?;
        let table = table_from_wire(&answer.table)?;
        if self.is_outdated(from, theirs.number) {
            return Err(ExchangeError::Outdated);
        }
        if let Some(instead) = answer.instead {
            let known = boot_from_wire(instead.number, &instead.nonce)?;
            if !self.own.contains(known) {
                self.exclude_this(from, known);
            }
            return Ok(Some(known));
        }
        // Skip the peer's own boot, which it proves with its own request.
        let others = table.iter().filter(|(node, _)| *node != from);
        let table: KnownBoots = others.collect();
        self.learn(from, table, &answer.addresses).await?;
        self.builds
            .check(peers, from, theirs.number, answer.newest)
            .await?;
        self.confirmations.lock().add(from);
        Ok(None)
    }

    /// Repeatedly asks one peer to confirm this boot, for as long as the node runs.
    pub(crate) async fn keep_asking(self: Arc<Self>, to: NodeId, peers: Arc<dyn Peers>) {
        let job = self.register_job(to);
        let (mut after, mut was_confirmed) = (None, false);
        // The digests of the rows that the peer has recorded from this node, and this node from the peer.
        let (mut sent, mut received) = (0, 0);
        loop {
            let (digest, rows) = self.rows_unless(sent);
            let question = peer_request::What::Boot(peer::Boot {
                number: self.own().number,
                nonce: nonce_to_wire(self.own()),
                table: rows.nodes,
                known_digest: received,
                after: after.map(|known| boot_to_wire(self.node, known)),
                addresses: rows.addresses,
                recovered: self.recovered().to_wire(),
                newest: self.builds.newest.0,
            });
            // The request is not for any group, so group 0 stands in for the node.
            let answer = peers
                .ask(to, GroupId::DIRECTORY, question, ANSWER_TIMEOUT)
                .await;
            let known = match answer {
                Ok(reply::What::Booted(answer)) => {
                    (sent, received) = (digest, answer.digest);
                    self.take_answer(to, answer, &*peers).await
                }
                Ok(_) => Err(ExchangeError::OtherAnswer),
                Err(error) => Err(error.into()),
            };
            if self.exclusion.reason().is_some() {
                return;
            }
            report_exchange(&job, known.as_ref().err());
            if !matches!(known, Ok(None)) {
                (sent, received) = (0, 0);
            }
            match known {
                Ok(None) => {
                    was_confirmed = true;
                    clock::next_poll(self.repeat_interval()).await;
                }
                // The next request states that this node's current boot came after `known`.
                Ok(Some(known)) if after != Some(known) => after = Some(known),
                Ok(Some(_)) => clock::sleep(RETRY_DELAY).await,
                Err(error) => {
                    tracing::debug!(to = to.0, %error, "this boot is not confirmed");
                    let delay = if was_confirmed || matches!(error, ExchangeError::TooOld(_)) {
                        *REPEAT_INTERVAL.start()
                    } else {
                        RETRY_DELAY
                    };
                    clock::sleep(delay).await;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use minikv_sim::{SimDisk, run};

    use super::*;

    fn boot(number: u64, nonce: u128) -> Boot {
        Boot { number, nonce }
    }

    fn exchange(disk: &SimDisk, node: u64, own: BootHistory) -> BootExchange {
        let founders = [1, 2, 3].map(NodeId).into();
        let dir = Path::new("/data");
        BootExchange::open(disk.env().disk, dir, NodeId(node), own, founders).unwrap()
    }

    fn disk() -> SimDisk {
        let disk = SimDisk::new(1);
        disk.plant_dir("/data").unwrap();
        disk
    }

    fn asks(own: Boot, table: &KnownBoots) -> peer::Boot {
        peer::Boot {
            known_digest: 0,
            newest: ClusterVersion::NEWEST.0,
            number: own.number,
            nonce: nonce_to_wire(own),
            table: table_to_wire(table),
            after: None,
            addresses: Vec::new(),
            recovered: None,
        }
    }

    /// A confirmation is a promise: a power cut right after it must not make the peer forget which boot it confirmed.
    #[test]
    fn confirmed_boot_survives_a_power_cut() {
        run(1, async {
            let disk = disk();
            let this = exchange(&disk, 2, BootHistory::of(1, &[1]));
            let said = this.answer(NodeId(1), asks(boot(5, 50), &KnownBoots::default()));
            assert!(said.await.unwrap().instead.is_none());
            for choice in disk.power_cuts() {
                let after = disk.after_power_cut(&choice);
                let this = exchange(&after, 2, BootHistory::of(2, &[2, 1]));
                let again = this.answer(NodeId(1), asks(boot(5, 51), &KnownBoots::default()));
                let instead = again.await.unwrap().instead.unwrap();
                let known = boot_from_wire(instead.number, &instead.nonce).unwrap();
                assert_eq!(known, boot(5, 50));
                assert!(this.is_outdated(NodeId(1), 4));
            }
        });
    }

    /// A founder rejoins a group after the other founders were removed. Waiting for them would
    /// block forever.
    #[test]
    fn rejoining_replica_does_not_wait_for_removed_founders() {
        run(1, async {
            let this = exchange(&disk(), 1, BootHistory::of(1, &[1]));
            let unknown = || vec![BTreeSet::new()];
            let first_entry = || vec![[NodeId(1)].into()];
            let now: BTreeSet<NodeId> = [1, 4, 6].map(NodeId).into();
            let confirms = |node| this.confirmations.lock().add(NodeId(node));
            assert!(
                !this.may_take_part(GroupId(1), None, unknown),
                "it is a founder"
            );
            assert!(!this.may_take_part(GroupId(1), Some(BTreeSet::new()), unknown));
            assert!(!this.may_take_part(GroupId(1), Some(now.clone()), first_entry));
            confirms(2);
            assert!(!this.may_take_part(GroupId(1), Some(now.clone()), first_entry));
            confirms(6);
            assert!(this.may_take_part(GroupId(1), Some(now.clone()), first_entry));
            // Once it has caught up, its log may name other voters.
            assert!(!this.may_take_part(GroupId(1), None, || vec![[1, 7, 8].map(NodeId).into()]));
            assert!(this.may_take_part(GroupId(1), None, || vec![now.clone()]));
        });
    }

    /// A peer that never saw the latest boot may confirm an old copy of the disk. The old copy is
    /// excluded as soon as any peer reports that boot to it.
    #[test]
    fn old_disk_copy_is_excluded_once_it_learns_of_a_newer_boot() {
        run(1, async {
            let disk = disk();
            // The boot number kept increasing after the disk was restored from the old copy.
            let this = exchange(&disk, 1, BootHistory::of(7, &[71, 61, 51, 40]));
            let table: KnownBoots = [(NodeId(1), boot(5, 50))].into_iter().collect();
            let heard = this.answer(NodeId(3), asks(boot(1, 3), &table)).await;
            assert!(heard.is_ok());
            let why = this.exclusion().unwrap();
            assert!(why.contains("--join"), "{why}");
            assert!(!this.may_take_part(GroupId(1), None, || vec![[NodeId(1)].into()]));
            // It no longer confirms any node.
            assert!(
                this.answer(NodeId(3), asks(boot(1, 3), &table))
                    .await
                    .is_err()
            );
        });
    }
}
