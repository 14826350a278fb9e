//! `minikv import --move`: takes over MinIO's address, and moves its keys while clients use them.
//!
//! ```text
//!   front: forwards requests ── what they need ──> demand ──┐
//!                                 sweep: all other keys ────┴─> key: copy, read back, record ──> removal
//! ```
//! Always true:
//! * a key belongs to the source until the ledger records it as moved, and to minikv afterward;
//! * a version is deleted at the source only if that record names it;
//! * the ledger is in the store, so the command can be killed at any time.
//!
//! Elsewhere: the server's part (`minikv_model::object::moving`), the reasons (`docs/internals/decisions/move.md`).

mod check;
mod closing;
mod demand;
mod dry_run;
mod ending;
mod front;
mod key;
mod ledger;
mod locks;
mod merge;
mod page;
mod progress;
mod removal;
mod room;
mod source;
mod start;
mod sweep;
mod unlisted;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::Args;
use futures::future::{Either, pending};
use minikv_base::env::clock;
use minikv_base::env::task::race;
use minikv_client::exit::{Exit, Failure};
use minikv_client::interrupt::until_stopped;
use minikv_client::{CliClient, ComputedHeader};
use minikv_client::{confirm, output};
use minikv_config::ListenAddr;
use minikv_model::object::moving::MovePass;
use minikv_model::object::token::TokenKey;
use tokio::sync::{Mutex, OnceCell, RwLock, mpsc};

use super::iam::IamImport;
use super::listing::{BucketListing, Key};
use super::passes::Import;
use super::report::Report;
use super::settings::Buckets;
use super::transfer::VersionCopier;
pub(super) use key::SHIELD_UNTIL_MS;
use ledger::{KeySums, Ledger, Stage};

#[derive(Args, Debug)]
#[command(next_help_heading = "Moving from MinIO")]
pub struct MoveArgs {
    /// Serve MinIO's clients from minikv, and move the objects meanwhile; implies --preserve
    #[arg(long = "move", id = "move", requires_all = ["from", "listen"], conflicts_with_all = ["prefix", "into", "tenant", "delete", "overwrite", "skip_denied", "allow_expiry"])]
    pub is_on: bool,
    /// Address that the clients of MinIO use, such as :9000
    #[arg(long, value_name = "ADDRESS", requires = "move")]
    listen: Option<ListenAddr>,
    /// Certificate for --listen, in PEM format
    #[arg(long, value_name = "FILE", requires_all = ["move", "tls_key"])]
    tls_cert: Option<PathBuf>,
    /// Private key of --tls-cert
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    tls_key: Option<PathBuf>,
    /// Delete each version from MinIO once its copy is verified; there is then no way back
    #[arg(long, requires = "move")]
    delete_source: bool,
    /// Do not ask for confirmation of --delete-source
    #[arg(long, requires = "move")]
    yes: bool,
    /// Leave the keys with this prefix in MinIO, where clients no longer see them; can be repeated
    #[arg(long, value_name = "BUCKET/PREFIX", requires = "move")]
    exclude: Vec<String>,
    /// Start although MinIO has open multipart uploads, which clients must then repeat
    #[arg(long, requires = "move")]
    exclude_uploads: bool,
}

impl MoveArgs {
    fn excluded_prefixes(&self, bucket: &str) -> impl Iterator<Item = &str> {
        let excluded = self.exclude.iter();
        let excluded = excluded.map(|it| it.split_once('/').unwrap_or((it, "")));
        excluded.filter_map(move |(name, prefix)| (name == bucket).then_some(prefix))
    }

    fn excludes(&self, bucket: &str, key: &str) -> bool {
        self.excluded_prefixes(bucket).any(|it| key.starts_with(it))
    }

    pub fn confirm(&self, is_dry_run: bool, output: output::Output) -> Result<(), Failure> {
        let plan = "Each object will be deleted from MinIO once minikv has it. You cannot return to MinIO afterward, so make a backup first.\n";
        if !self.delete_source || self.yes || is_dry_run || confirm::agrees(output, plan)? {
            return Ok(());
        }
        let what = "--delete-source was not confirmed, so nothing was changed";
        Err(Failure::new(Exit::Usage, what).fix("back up MinIO, and add --yes"))
    }
}

/// The header value that lets the command's own requests see the keys that it is moving.
pub fn own_pass(tokens: &TokenKey) -> ComputedHeader {
    let tokens = tokens.clone();
    Box::new(move || {
        let pass = MovePass {
            token: MovePass::token(&tokens, clock::wall_ms()),
            ..MovePass::default()
        };
        pass.header()
    })
}

struct MovingBucket<'a> {
    name: &'a str,
    settings: &'a Buckets<'a>,
    report: &'a Report,
    /// `None` until the bucket is set up.
    stage: Cell<Option<Stage>>,
    /// The deployment ID of the MinIO that it comes from.
    deployment: RefCell<String>,
    sums: RefCell<KeySums>,
    /// Shared by the moves of its keys. Clients write without asking once the bucket's move has ended.
    ending: RwLock<()>,
    is_source_ready: OnceCell<()>,
    copier: OnceCell<VersionCopier<'a>>,
    /// Whether keys were deleted at the source during this pass. Deleting `a` uncovers `a/b`.
    has_shrunk: Cell<bool>,
    /// The passes in a row that have deleted keys, but found nothing to move.
    deleting_passes: Cell<u32>,
    /// Each pass reports its first failure, unless it is the same as the last one.
    last_failure: RefCell<String>,
}

struct Mover<'a> {
    import: &'a Import<'a>,
    args: &'a MoveArgs,
    admin: &'a CliClient,
    ledger: Ledger<'a>,
    buckets: BTreeMap<&'a str, MovingBucket<'a>>,
    locks: locks::KeyLocks,
    hidden: locks::HiddenKeys,
    room: room::Room,
    known_source: Mutex<Option<source::KnownSource>>,
    progress: progress::Progress,
    /// Keys that were moved for a request, to be deleted before the sweep reaches them.
    moved_early: mpsc::Sender<(&'a str, Key)>,
}

impl<'a> Mover<'a> {
    fn warn(&self, failure: &Failure) {
        self.import.bar.suspend(|| self.import.output.warn(failure));
    }

    fn source_listing(&self, bucket: &'a str) -> BucketListing<'a> {
        BucketListing {
            client: self.import.source,
            bucket,
            prefix: "",
            has_versions: true,
            with_imports: false,
            with_details: false,
        }
    }
}

/// `identities` imports the users. It runs only before the first start, because they may change afterward.
pub async fn run(
    import: &Import<'_>,
    tokens: &TokenKey,
    identities: impl AsyncFnOnce() -> Result<(), Failure>,
    quotas: Option<IamImport<'_>>,
) -> Result<(), Failure> {
    let (args, is_dry_run) = (&import.args.moving, import.args.dry_run);
    let address = args.listen.filter(|_| !is_dry_run);
    let mut socket = None;
    if let Some(address) = address {
        socket = Some(front::Socket::bind(address.0, args).await?);
    }
    let ledger = Ledger::new(import.here);
    let records = ledger.buckets().await?;
    let names = start::bucket_names(import, &records).await?;
    let jobs = Vec::from_iter(names.iter().map(|name| import.job(name, name)));
    let buckets = jobs.iter().map(|(settings, report)| {
        let record = records.get(settings.from);
        let bucket = MovingBucket {
            name: settings.from,
            settings,
            report,
            stage: Cell::new(record.map(|it| it.stage)),
            deployment: RefCell::new(record.map(|it| it.deployment.clone()).unwrap_or_default()),
            sums: RefCell::new(record.map(|it| it.sums.clone()).unwrap_or_default()),
            ending: RwLock::default(),
            is_source_ready: OnceCell::new(),
            copier: OnceCell::new(),
            has_shrunk: Cell::new(false),
            deleting_passes: Cell::new(0),
            last_failure: RefCell::default(),
        };
        (settings.from, bucket)
    });
    let (moved_early, to_remove) = mpsc::channel(sweep::WINDOW);
    let mover = Mover {
        import,
        args,
        admin: import.admin.as_ref().map_err(Clone::clone)?,
        ledger,
        buckets: buckets.collect(),
        locks: locks::KeyLocks::default(),
        hidden: locks::HiddenKeys::default(),
        room: room::Room::default(),
        known_source: Mutex::default(),
        progress: progress::Progress::default(),
        moved_early,
    };
    let is_counted = Box::pin(mover.start(identities)).await?;
    let Some(socket) = socket else {
        return Ok(());
    };

    let (serving, demands) = socket.serve(import.here, tokens);
    let outcome = RefCell::new(None);
    let background = async {
        let done = Box::pin(mover.finish(is_counted, to_remove, quotas)).await;
        import.bar.finish_and_clear();
        if let Err(failure) = &done {
            import.output.warn(failure);
            output::note("Clients are still being served. Stop this command to run it again.");
        }
        let has_failed = done.is_err();
        outcome.replace(Some(done));
        if has_failed {
            mover.keep_reporting(true).await;
        }
        pending::<()>().await;
    };
    let work = async {
        let serve = futures::future::join(mover.meet_demands(demands), background);
        match race(Box::pin(serve), mover.ledger.replaced()).await {
            Either::Left(_) => Ok(()),
            Either::Right(failure) => Err(failure),
        }
    };
    let again = "run the same command again; until then, clients cannot connect";
    let stopped = until_stopped(work, again).await;
    serving.stop().await;
    outcome.into_inner().unwrap_or(stopped)
}
