//! `minikv import`: copies buckets from another S3 store, with versions, tags, metadata and locks.
//!
//! ```text
//!   source: a page of versions ──> key by key ──┐
//!   here:   a page of versions ──> what is here ─┴─> what is missing ──> copied, many keys at a time
//! ```
//! Always true:
//! * the two listings are an import's only state, so it can be stopped and restarted at any time,
//!   from any machine;
//! * the versions of a key are copied oldest first;
//! * nothing is deleted, and nothing that was changed at the destination is replaced unless
//!   `--overwrite` is given.
//!
//! Elsewhere: which versions are missing (`plan`, `history`), how they are copied and checked (`keys`, `transfer`, `parts`),
//! keys that a listing omits (`cross_check`), changes under the same ETag (`refresh`),
//! buckets (`bucket`, `settings`), users (`iam`).

mod attributes;
mod bucket;
mod changes;
mod cross_check;
mod details;
mod headers;
mod history;
mod iam;
mod key_iterator;
mod keys;
mod layout;
mod listing;
mod minio;
mod notifications;
mod omissions;
mod parts;
mod plan;
mod policy;
mod preflight;
mod refresh;
mod report;
mod settings;
mod source;
mod transfer;

use std::collections::VecDeque;
use std::path::PathBuf;
use std::rc::Rc;

use attributes::{Attribute, SourceAttributes};
use bucket::Prepared;
use clap::Args;
use cross_check::CheckedListing;
use details::ListingEvidence;
use futures::future::{FutureExt, try_join};
use futures::stream::{self, StreamExt, TryStreamExt};
use http::Method;
use iam::IamImport;
use keys::OneBucket;
use listing::{BucketListing, Key, VersionLookup};
use minikv_config::Environment;
use minio::MinioAccount;
use report::{NotCopied, Report};
use settings::Buckets;
use source::{Servers, SourceArgs};
use tokio::sync::{OnceCell, Semaphore, mpsc};
use transfer::{VersionCopier, at_source, expect, is_transient};

use crate::objects::multipart::OpenUploads;
use minikv_client::connection::{ConnectionArgs, Prefer, ServerConnection};
use minikv_client::exit::{Exit, Failure};
use minikv_client::flag_values;
use minikv_client::interrupt::until_stopped;
use minikv_client::output::Output;
use minikv_client::{CliClient, ClientCall};

#[derive(Args, Debug)]
#[command(after_help = "\
Running the command again copies only missing and changed objects. Nothing is deleted from the source or the destination. Anything that could not be copied is listed at the end, and the exit code is then nonzero.

Examples:
  minikv import --from https://minio.example.org:9000 --from-profile minio --preserve
  # Show what would be copied
  minikv import --from http://old:9000 --dry-run
  minikv import --from http://old:9000 --bucket photos --prefix 2026/
  minikv import --from http://old:9000 --bucket photos --into archive
  minikv import --from https://old:9000 --iam
  minikv import --iam minio-iam-info.zip")]
pub struct ImportArgs {
    #[command(flatten)]
    source: SourceArgs,
    /// Copy only this bucket; can be repeated
    #[arg(long, value_name = "NAME")]
    bucket: Vec<String>,
    /// Copy only keys with this prefix
    #[arg(long, value_name = "PREFIX")]
    prefix: Option<String>,
    /// Name of the destination bucket, if different from the source bucket
    #[arg(long, value_name = "NAME", requires = "bucket")]
    into: Option<String>,
    /// Tenant that owns the destination buckets; requires the root key
    #[arg(long, value_name = "NAME", value_parser = flag_values::tenant_name, conflicts_with = "iam")]
    tenant: Option<String>,
    /// Also copy MinIO's users, groups, policies, access keys and quotas; FILE is an archive from `mc admin cluster iam export`
    #[arg(long, value_name = "FILE")]
    iam: Option<Option<PathBuf>>,
    /// Keep version IDs, modification times and ETags; requires the root key
    #[arg(long, requires = "from")]
    preserve: bool,
    /// Show what would be copied without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Copy only objects, not bucket settings
    #[arg(long)]
    no_settings: bool,
    /// Also overwrite objects that were modified at the destination
    #[arg(long)]
    overwrite: bool,
    /// Also overwrite users, groups, policies, access keys and quotas that differ from MinIO's
    #[arg(long, requires = "iam")]
    overwrite_iam: bool,
    /// Succeed although minikv has active users, groups or access keys that MinIO does not have
    #[arg(long, requires = "iam")]
    keep_iam: bool,
    /// Allow http:// URLs of other machines, although secret keys then cross the network in plain text
    #[arg(long, requires = "iam")]
    allow_plaintext: bool,
    /// Skip versions to which the source denies access; a later import cannot add them
    #[arg(long)]
    skip_denied: bool,
    /// Continue even if lifecycle rules would expire preserved versions at once
    #[arg(long, requires = "preserve")]
    allow_expiry: bool,
    /// Number of objects and parts to copy concurrently
    #[arg(long, value_name = "COUNT", default_value_t = 32, value_parser = clap::value_parser!(u16).range(1..=1024))]
    parallel: u16,
    #[command(flatten)]
    target: ConnectionArgs,
}

pub async fn run(args: ImportArgs, output: Output) -> Result<(), Failure> {
    if args.into.is_some() && args.bucket.len() != 1 {
        let what = "--into can be used with only one --bucket";
        return Err(Failure::new(Exit::Usage, what).fix("run one import for each --bucket"));
    }
    let (environment, archive) = (Environment::of_process(), args.iam.clone().flatten());
    let archive = archive.map(|path| iam::read_archive(&path)).transpose()?;
    if let (Some(archive), None) = (&archive, &args.source.from) {
        let ours = ServerConnection::find(&args.target, &environment, Prefer::Environment)?;
        let mut iam = IamImport::new(ours, &args, output)?;
        iam.identities(archive, None).await?;
        return iam.finish();
    }
    let servers = Servers::find(&args.source, &args.target, &environment)?;
    let (ours, source_key) = (
        servers.ours.clone(),
        servers.source.keys()?.access_key.clone(),
    );
    if args.iam == Some(None) {
        iam::require_private(&servers.source.s3, &args)?;
    }
    let (source, here) = servers.connect()?;
    if args.preserve {
        preflight::check_destination(&here).await?;
    }
    let mut iam = None;
    if args.iam.is_some() {
        let iam = iam.insert(IamImport::new(ours, &args, output)?);
        match archive {
            Some(archive) => iam.identities(&archive, None).await?,
            None => {
                iam.identities(&iam::download_archive(&source).await?, Some(&source_key))
                    .await?
            }
        }
    }
    let here = Rc::new(here);
    let uploads = OpenUploads::new(here.clone(), output);
    let import = Import {
        source: &source,
        source_key: &source_key,
        minio: OnceCell::new(),
        here: &here,
        uploads: &uploads,
        permits: Semaphore::new(args.parallel.into()),
        args: &args,
        output,
    };
    let again = "run the same command again to copy what is missing";
    let done = until_stopped(import.all(iam), again).await;
    uploads.abort_all().await;
    done
}

struct Import<'a> {
    source: &'a CliClient,
    source_key: &'a str,
    /// Set once the source is known to be MinIO.
    minio: OnceCell<MinioAccount>,
    here: &'a CliClient,
    uploads: &'a OpenUploads,
    permits: Semaphore,
    args: &'a ImportArgs,
    output: Output,
}

impl Import<'_> {
    async fn all(&self, mut iam: Option<IamImport<'_>>) -> Result<(), Failure> {
        let buckets = match self.args.bucket.is_empty() {
            true => self.buckets().await?,
            false => self.args.bucket.clone(),
        };
        let (left, mut refused) = (NotCopied::default(), None);
        for bucket in &buckets {
            let into = self.args.into.as_ref().unwrap_or(bucket);
            let into = &match &self.args.tenant {
                Some(tenant) => flag_values::qualified(tenant, into)
                    .map_err(|why| Failure::new(Exit::Usage, why))?,
                None => into.clone(),
            };
            let report = Report::new(self.output, bucket, into, self.args.dry_run);
            match self.bucket(bucket, into, &report).await {
                Ok(()) => {}
                // The next bucket would fail in the same way.
                Err(failure)
                    if is_transient(&failure)
                        || keys::blocks_all_keys(&failure)
                        || buckets.len() == 1 =>
                {
                    return Err(failure);
                }
                Err(failure) => {
                    refused = Some(failure.exit);
                    report.failure("", failure);
                }
            }
            left.add_all(report.print()?);
        }
        if let Some(iam) = &mut iam {
            iam.quotas(self.source, &buckets).await?;
        }
        match left.failure(self.args.preserve) {
            None => iam.map_or(Ok(()), IamImport::finish),
            Some(failure) => Err(Failure {
                exit: refused.unwrap_or(failure.exit),
                ..failure
            }),
        }
    }

    /// All buckets of the source that the key may see.
    async fn buckets(&self) -> Result<Vec<String>, Failure> {
        let answer = self.source.send_xml(ClientCall::new(Method::GET)).await;
        let answer = answer.map_err(|failure| match failure.exit {
            Exit::Denied if failure.fix.is_none() => {
                at_source(failure).fix("specify the buckets: --bucket NAME")
            }
            _ => at_source(failure),
        })?;
        expect(&answer, "ListAllMyBucketsResult").map_err(at_source)?;
        let lists = answer.all("Buckets").flat_map(|list| list.all("Bucket"));
        let names: Vec<String> = lists.map(|b| b.text_of("Name").to_owned()).collect();
        if names.is_empty() && self.args.iam.is_none() {
            let what = "the source lists no buckets for this key";
            return Err(Failure::new(Exit::NotFound, what)
                .fix("specify the buckets with --bucket NAME, or use another key"));
        }
        Ok(names)
    }

    async fn bucket(&self, from: &str, into: &str, report: &Report) -> Result<(), Failure> {
        let buckets = Buckets {
            source: self.source,
            here: self.here,
            from,
            into,
            is_dry_run: self.args.dry_run,
            with_settings: !self.args.no_settings,
            preserves: self.args.preserve,
            prefix: self.args.prefix.as_deref().unwrap_or_default(),
        };
        let prepared = buckets.prepare(report).await?;
        self.objects(&buckets, &prepared, report).await?;
        if self.minio.initialized() {
            minio::warn_if_seemingly_empty(&buckets, report).await;
        }
        // With --no-settings, an access key with only list and read permissions is enough, unless
        // the bucket is known to use object lock.
        let is_lock = |attribute| attribute != Attribute::Tags && prepared.has_lock();
        report.name_unreadable(|attribute| buckets.with_settings || is_lock(attribute));
        buckets.finish(&prepared, report).await
    }

    /// `None` unless the source is MinIO, whose listings can include metadata and tags.
    async fn listing_evidence(
        &self,
        buckets: &Buckets<'_>,
    ) -> Result<Option<ListingEvidence>, Failure> {
        if !self.minio.initialized() && !minio::is_source(buckets).await? {
            return Ok(None);
        }
        let account = self.minio.get_or_init(|| {
            minio::warn_of_hidden_objects(self.output);
            minio::warn_of_leading_slashes(self.output);
            MinioAccount::read(self.source, self.source_key)
        });
        Ok(Some(ListingEvidence {
            source_shows_all_tags: account.await.reads_all_tags(buckets.from),
            destination_has_no_lock: matches!(buckets.has_lock_here().await, Ok(false)),
        }))
    }

    async fn objects(
        &self,
        buckets: &Buckets<'_>,
        prepared: &Prepared,
        report: &Report,
    ) -> Result<(), Failure> {
        let evidence = self.listing_evidence(buckets).await?;
        let mut source = BucketListing {
            client: self.source,
            bucket: buckets.from,
            prefix: buckets.prefix,
            has_versions: prepared.source_has_versions,
            with_imports: false,
            with_details: false,
        };
        let here = BucketListing {
            client: self.here,
            bucket: buckets.into,
            prefix: buckets.prefix,
            has_versions: true,
            with_imports: buckets.preserves || evidence.is_some(),
            with_details: evidence.is_some(),
        };
        if buckets.preserves && !self.args.allow_expiry {
            Box::pin(preflight::check_expiry(buckets, source.clone())).await?;
        }
        source.with_details = evidence.is_some();
        let keys = OneBucket {
            transfer: VersionCopier {
                source: self.source,
                here: self.here,
                from: buckets.from,
                into: buckets.into,
                permits: &self.permits,
                uploads: self.uploads,
                progress: report.progress(),
                attributes: SourceAttributes::new(self.source, report, prepared.may_have_lock),
                preserves: buckets.preserves,
            },
            source: source.clone(),
            here,
            evidence: evidence.unwrap_or_default(),
            report,
            args: self.args,
        };
        let mut listed = CheckedListing::new(source, report);
        while !listed.is_done() {
            self.copy_listed(&keys, &mut listed, prepared).await?;
            // No other copy is running, so no key is copied twice at the same time.
            stream::iter(listed.take_missed())
                .map(Ok)
                .try_for_each_concurrent(usize::from(self.args.parallel), |(name, current)| {
                    keys.copy_missed(name, current, prepared.exists)
                })
                .await?;
        }
        if let Some(last) = &listed.keys.cut_after {
            report.failure("", minio::cut_listing(last));
        }
        Ok(())
    }

    /// Copies keys until the listing ends or pauses.
    async fn copy_listed(
        &self,
        keys: &OneBucket<'_>,
        listed: &mut CheckedListing<'_>,
        prepared: &Prepared,
    ) -> Result<(), Failure> {
        let (sender, mut pages) = mpsc::channel::<Result<VecDeque<Key>, Failure>>(1);
        let theirs = stream::poll_fn(move |context| pages.poll_recv(context))
            .map_ok(|page| stream::iter(page.into_iter().map(Ok)))
            .try_flatten();
        let ours = prepared
            .exists
            .then(|| VersionLookup::new(keys.here.clone()));
        let both = stream::try_unfold((theirs, ours), |(mut theirs, mut ours)| async move {
            let Some(key) = theirs.try_next().await.map_err(at_source)? else {
                return Ok(None);
            };
            let here = match &mut ours {
                Some(ours) => ours.versions(&key.name).await?,
                None => Vec::new(),
            };
            Ok::<_, Failure>(Some(((key, here), (theirs, ours))))
        });
        let copied = both
            .try_for_each_concurrent(usize::from(self.args.parallel), |(key, here)| {
                keys.copy(key, here)
            });
        try_join(listed.read_ahead(sender).map(Ok), copied).await?;
        Ok(())
    }
}
