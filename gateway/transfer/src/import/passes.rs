//! The order of an import's steps. Several buckets go through each step at the same time.
//!
//! Always true: no bucket or object is changed until all buckets are compared, and are known to fit.
//!
//! Elsewhere: the two passes over a bucket's keys (`survey`).

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

use futures::stream::{self, StreamExt, TryStreamExt};
use http::Method;
use indicatif::ProgressBar;
use minikv_base::env::task::{Outputs, read_ahead};
use minikv_model::object::import_source::SourceBucket;
use tokio::sync::{OnceCell, Semaphore};

use super::ImportArgs;
use super::attributes::{Attribute, SourceAttributes};
use super::bucket::Inspected;
use super::details::ListingEvidence;
use super::expiry::Forecast;
use super::iam::IamImport;
use super::keys::{self, OneBucket};
use super::listing::BucketListing;
use super::minio::{self, MinioAccount};
use super::product::Product;
use super::report::{NotCopied, Report};
use super::settings::{Buckets, is_denied};
use super::space;
use super::survey::{MAX_REMEMBERED, Survey};
use super::transfer::{VersionCopier, at_source, expect, is_transient};
use crate::objects::multipart::OpenUploads;
use minikv_client::connection::ClientCredentials;
use minikv_client::exit::{Exit, Failure};
use minikv_client::flag_values;
use minikv_client::output::Output;
use minikv_client::{CliClient, ClientCall};

const PARALLEL_BUCKETS: usize = 8;

pub struct Import<'a> {
    pub source: &'a CliClient,
    pub source_keys: &'a ClientCredentials,
    /// The source's host and port.
    pub address: &'a str,
    /// Set once the source is known to be MinIO.
    pub minio: OnceCell<MinioAccount>,
    pub here: &'a CliClient,
    /// The destination's HTTP port.
    pub admin: Result<CliClient, Failure>,
    pub uploads: &'a OpenUploads,
    pub permits: Semaphore,
    pub turns: Semaphore,
    pub args: &'a ImportArgs,
    pub output: Output,
    pub bar: ProgressBar,
}

/// What the first pass has learned about a bucket.
struct Compared {
    inspected: Inspected,
    evidence: ListingEvidence,
    may_expire: bool,
}

pub async fn bucket_names(store: &CliClient) -> Result<Vec<String>, Failure> {
    let answer = store.send_xml(ClientCall::new(Method::GET)).await?;
    expect(&answer, "ListAllMyBucketsResult")?;
    let lists = answer.all("Buckets").flat_map(|list| list.all("Bucket"));
    Ok(lists.map(|b| b.text_of("Name").to_owned()).collect())
}

impl Import<'_> {
    pub async fn all(&self, mut iam: Option<IamImport<'_>>) -> Result<(), Failure> {
        let names = self.source_buckets().await?;
        let destinations = names.iter().map(|name| self.destination_of(name));
        let destinations: Vec<String> = destinations.collect::<Result<_, _>>()?;
        let pairs = names.iter().zip(&destinations);
        let jobs: Vec<_> = pairs.map(|(from, into)| self.job(from, into)).collect();
        let (left, refused) = (NotCopied::default(), Cell::new(None));
        let skip = |report: &Report, failure: Failure| {
            // The next bucket would fail in the same way.
            if is_transient(&failure) || keys::blocks_all_keys(&failure) || jobs.len() == 1 {
                return Err(failure);
            }
            refused.set(Some(failure.exit));
            report.failure("", failure);
            Ok(())
        };

        let budget = Cell::new(MAX_REMEMBERED);
        let comparing = stream::iter(&jobs).map(async |(buckets, report)| {
            match Box::pin(self.compare(buckets, report, &budget)).await {
                Ok(compared) => Ok(Some(compared)),
                Err(failure) => skip(report, failure).map(|()| None),
            }
        });
        let compared: Vec<_> = read_ahead(comparing, self.at_once(), Outputs::try_collect).await?;

        let needs = destinations.iter().zip(&compared);
        let needs = needs.filter_map(|(into, it)| Some((into.as_str(), it.as_ref()?.1.needs)));
        let needs = Vec::from_iter(needs.filter(|_| !self.args.no_space_check));
        let fits = space::check(&self.admin, &needs, self.output).await;
        if !self.args.dry_run {
            fits.clone()?;
        }

        let copying = stream::iter(jobs.iter().zip(compared));
        let copying = copying.map(async |((buckets, report), compared)| {
            if let Some((compared, survey)) = compared
                && let Err(failure) = Box::pin(self.copy(buckets, report, &compared, survey)).await
            {
                skip(report, failure)?;
            }
            Ok::<_, Failure>(report)
        });
        read_ahead(copying, self.at_once(), async |mut done| {
            while let Some(report) = done.try_next().await? {
                left.add_all(report.print()?);
            }
            Ok::<_, Failure>(())
        })
        .await?;
        fits?;

        if self.args.bucket.is_empty() {
            self.report_deleted_buckets(&names, &left).await?;
        }
        if let Some(iam) = &mut iam {
            iam.quotas(self.source, &names).await?;
        }
        match left.failure(self.args.preserve, self.args.delete) {
            None => iam.map_or(Ok(()), IamImport::finish),
            Some(failure) => Err(Failure {
                exit: refused.get().unwrap_or(failure.exit),
                ..failure
            }),
        }
    }

    fn at_once(&self) -> usize {
        PARALLEL_BUCKETS.min(self.args.parallel.into())
    }

    /// The buckets on the command line, or else all that the source's key may see.
    pub async fn source_buckets(&self) -> Result<Vec<String>, Failure> {
        if !self.args.bucket.is_empty() {
            let mut names = Vec::new();
            for name in &self.args.bucket {
                if !names.contains(name) {
                    names.push(name.clone());
                }
            }
            return Ok(names);
        }
        let names = bucket_names(self.source).await.map_err(|failure| {
            if is_denied(&failure) {
                at_source(failure).fix("specify the buckets: --bucket NAME")
            } else {
                at_source(failure)
            }
        })?;
        if names.is_empty() && self.args.iam.is_none() {
            let what = "the source lists no buckets for this key";
            return Err(Failure::new(Exit::NotFound, what)
                .fix("specify the buckets with --bucket NAME, or use another key"));
        }
        Ok(names)
    }

    fn destination_of(&self, bucket: &str) -> Result<String, Failure> {
        let into = self.args.into.as_deref().unwrap_or(bucket);
        match &self.args.tenant {
            Some(tenant) => {
                flag_values::qualified(tenant, into).map_err(|why| Failure::new(Exit::Usage, why))
            }
            None => Ok(into.to_owned()),
        }
    }

    pub fn job<'j>(&'j self, from: &'j str, into: &'j str) -> (Buckets<'j>, Report) {
        let buckets = Buckets {
            source: self.source,
            here: self.here,
            from,
            into,
            origin: SourceBucket::new(self.address, from),
            is_dry_run: self.args.dry_run,
            with_settings: !self.args.no_settings,
            deletes: self.args.delete,
            preserves: self.args.preserve,
            prefix: self.args.prefix.as_deref().unwrap_or_default(),
            written: RefCell::default(),
        };
        let report = Report::new(self.output, self.bar.clone(), from, into, self.args.dry_run);
        (buckets, report)
    }

    async fn compare(
        &self,
        buckets: &Buckets<'_>,
        report: &Report,
        budget: &Cell<usize>,
    ) -> Result<(Compared, Survey), Failure> {
        let inspected = buckets.inspect(report).await?;
        let mut forecast = None;
        if self.args.preserve || self.args.allow_expiry {
            forecast = Forecast::new(buckets).await?;
        }
        let compared = Compared {
            evidence: self.listing_evidence(buckets.from, &inspected).await,
            may_expire: forecast.take_if(|_| self.args.allow_expiry).is_some(),
            inspected,
        };
        let keys = self.keys(buckets, report, &compared);
        let survey = keys.survey(forecast.as_ref(), budget).await?;
        forecast.map_or(Ok(()), Forecast::check)?;
        Ok((compared, survey))
    }

    async fn copy(
        &self,
        buckets: &Buckets<'_>,
        report: &Report,
        compared: &Compared,
        survey: Survey,
    ) -> Result<(), Failure> {
        let inspected = &compared.inspected;
        let mut keys = self.keys(buckets, report, compared);
        keys.transfer.locks_by_default = buckets.prepare(inspected, report).await?;
        keys.exists |= !self.args.dry_run;
        keys.copy_all(survey).await?;
        if inspected.product == Product::Minio {
            minio::warn_if_seemingly_empty(buckets, report).await;
        }
        // With --no-settings, an access key with only list and read permissions is enough, unless
        // the bucket is known to use object lock.
        let is_lock = |attribute| matches!(attribute, Attribute::Retention | Attribute::LegalHold);
        report.name_omitted(|it| buckets.with_settings || (is_lock(it) && inspected.has_lock));
        buckets.finish(inspected, report).await
    }

    async fn listing_evidence(&self, bucket: &str, inspected: &Inspected) -> ListingEvidence {
        let mut evidence = ListingEvidence {
            source_shows_all_tags: false,
            source_has_no_lock: !inspected.may_have_lock,
            destination_has_no_lock: !inspected.has_lock_here && !inspected.has_lock,
            source_may_have_acls: inspected.may_have_acls,
        };
        if inspected.product == Product::Minio {
            let account = self.minio.get_or_init(|| {
                minio::warn_of_hidden_objects(self.output);
                minio::warn_of_leading_slashes(self.output);
                MinioAccount::read(self.source, self.source_keys)
            });
            evidence.source_shows_all_tags = account.await.reads_all_tags(bucket);
        }
        evidence
    }

    pub fn copier<'j>(
        &'j self,
        buckets: &Buckets<'j>,
        report: &'j Report,
        inspected: &Inspected,
    ) -> VersionCopier<'j> {
        VersionCopier {
            source: self.source,
            here: self.here,
            from: buckets.from,
            into: buckets.into,
            permits: &self.permits,
            uploads: self.uploads,
            progress: report.progress(),
            attributes: SourceAttributes::new(self.source, report, inspected),
            preserves: buckets.preserves,
            origin: buckets.origin,
            locks_by_default: false,
            is_of_move: false,
            report,
        }
    }

    fn keys<'j>(
        &'j self,
        buckets: &Buckets<'j>,
        report: &'j Report,
        compared: &Compared,
    ) -> OneBucket<'j> {
        let inspected = &compared.inspected;
        let source = BucketListing {
            client: self.source,
            bucket: buckets.from,
            prefix: buckets.prefix,
            has_versions: inspected.source_has_versions(),
            with_imports: false,
            with_details: inspected.product != Product::Other,
        };
        OneBucket {
            transfer: self.copier(buckets, report, inspected),
            here: BucketListing {
                with_details: source.with_details,
                ..self.imported_versions(buckets.into)
            },
            source,
            evidence: compared.evidence,
            report,
            args: self.args,
            product: inspected.product,
            exists: inspected.exists(),
            may_expire: compared.may_expire,
            turns: &self.turns,
        }
    }

    fn imported_versions<'j>(&'j self, bucket: &'j str) -> BucketListing<'j> {
        BucketListing {
            client: self.here,
            bucket,
            prefix: self.args.prefix.as_deref().unwrap_or_default(),
            has_versions: true,
            with_imports: true,
            with_details: false,
        }
    }

    /// Reports the destination's buckets that were imported from buckets that no longer exist.
    async fn report_deleted_buckets(
        &self,
        imported: &[String],
        left: &NotCopied,
    ) -> Result<(), Failure> {
        let mut names = match bucket_names(self.here).await {
            Err(failure) if is_denied(&failure) => return Ok(()),
            names => names?,
        };
        let known = BTreeSet::from_iter(imported);
        names.retain(|name| !known.contains(name));
        let check = async |name: &String| {
            let (into, origin) = (
                self.destination_of(name)?,
                SourceBucket::new(self.address, name),
            );
            let page = match self.imported_versions(&into).page(None).await {
                Err(failure) if is_denied(&failure) || failure.exit == Exit::NotFound => {
                    return Ok(());
                }
                page => page?,
            };
            let mut sources = page.lines.iter().filter_map(|line| line.1.source.as_ref());
            if sources.any(|source| source.bucket == origin) {
                // The source's key may be allowed to read a bucket that it is not shown.
                let call = ClientCall::new(Method::HEAD).bucket(name);
                match self.source.send(call).await {
                    Err(failure) if failure.exit == Exit::NotFound => left.deleted_bucket(&into),
                    Err(failure) if is_transient(&failure) => return Err(failure),
                    _ => {}
                }
            }
            Ok::<_, Failure>(())
        };
        stream::iter(&names)
            .map(Ok)
            .try_for_each_concurrent(self.at_once(), check)
            .await
    }
}
