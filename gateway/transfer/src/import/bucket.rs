//! Creates or adapts the destination bucket, with the source's versioning and object lock.
//!
//! These two count as part of the objects, so they are copied even when settings are not.
//!
//! Always true: a bucket that never had them gets them only while it is empty.
//!
//! Elsewhere: all other settings (`settings`).

use bytes::Bytes;
use http::Method;
use minikv_service::outbound::xml::Element;

use super::listing::BucketListing;
use super::omissions;
use super::report::Report;
use super::settings::{
    Buckets, LIFECYCLE, LOCK, POLICY, document_of, get, is_denied, is_not_offered, put,
};
use super::transfer::{at_source, expect};
use minikv_client::exit::{Exit, Failure};
use minikv_client::{CliClient, ClientCall};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Versioning {
    Off,
    Enabled,
    Suspended,
}

impl Versioning {
    /// Also returns the whole configuration.
    async fn read(client: &CliClient, bucket: &str) -> Result<(Versioning, Element), Failure> {
        let call = ClientCall::new(Method::GET).bucket(bucket);
        let answer = client.send_xml(call.query("versioning", "")).await?;
        expect(&answer, "VersioningConfiguration")?;
        let versioning = match answer.text_of("Status") {
            "Enabled" => Versioning::Enabled,
            "Suspended" => Versioning::Suspended,
            _ => Versioning::Off,
        };
        Ok((versioning, answer))
    }

    async fn write(self, client: &CliClient, bucket: &str) -> Result<(), Failure> {
        let status = match self {
            Versioning::Suspended => "Suspended",
            Versioning::Enabled | Versioning::Off => "Enabled",
        };
        let document =
            format!("<VersioningConfiguration><Status>{status}</Status></VersioningConfiguration>");
        put(client, bucket, "versioning", document.into()).await
    }
}

pub struct Prepared {
    /// Whether the source bucket has, or ever had, versioning. If not, it is listed without
    /// versions, which every store supports.
    pub source_has_versions: bool,
    /// Whether the destination bucket exists. `false` only in a dry run.
    pub exists: bool,
    lock: Option<Bytes>,
    /// Whether the source bucket might use object lock. This includes a versioned bucket whose lock
    /// configuration the source's access key is not allowed to read.
    pub may_have_lock: bool,
    /// The versioning state to restore after the last object is copied.
    at_the_end: Versioning,
}

impl Prepared {
    pub fn has_lock(&self) -> bool {
        self.lock.is_some()
    }
}

impl Buckets<'_> {
    /// Prepares the destination bucket for the first object.
    pub async fn prepare(&self, report: &Report) -> Result<Prepared, Failure> {
        let (read, is_inferred) = match Versioning::read(self.source, self.from).await {
            Err(failure) if is_denied(&failure) => (self.infer_versioning(report).await, true),
            Err(failure) => (Err(failure), false),
            Ok((versioning, configuration)) => {
                for what in omissions::in_versioning(&configuration) {
                    report.advise(&format!("not copied: {what}"), omissions::CHECK);
                }
                (Ok(versioning), false)
            }
        };
        let mut wanted = match read {
            Ok(versioning) => versioning,
            // Some stores have no versions at all.
            Err(failure) if is_not_offered(&failure) => Versioning::Off,
            Err(failure) if failure.code.as_deref() == Some("NoSuchBucket") => {
                let what = format!("the source has no bucket {}", self.from);
                return Err(
                    Failure::new(Exit::NotFound, what).fix("omit --bucket to copy all buckets")
                );
            }
            Err(failure) => return Err(at_source(failure)),
        };
        let read_lock = get(self.source, self.from, LOCK.1).await;
        let (lock, may_have_lock) = match read_lock.clone() {
            // Object lock requires versioning, so this unversioned bucket cannot have it.
            Err(failure) if is_denied(&failure) && wanted == Versioning::Off && !is_inferred => {
                (None, false)
            }
            Err(failure) if is_denied(&failure) => {
                let why = "access denied; the source's access key needs s3:GetBucketObjectLockConfiguration";
                report.denied("object lock", why.to_owned(), self.with_settings);
                (None, true)
            }
            read => {
                let lock = document_of(LOCK, read, report)?;
                (lock.clone(), lock.is_some())
            }
        };
        if is_inferred && lock.is_some() {
            wanted = Versioning::Enabled;
        }
        let here = match Versioning::read(self.here, self.into).await {
            Ok((versioning, _)) => Some(versioning),
            Err(failure) if failure.code.as_deref() == Some("NoSuchBucket") => None,
            Err(failure) if is_denied(&failure) => {
                let what = format!(
                    "bucket {} belongs to another owner at the destination",
                    self.into
                );
                return Err(Failure::new(Exit::Denied, what).fix(self.other_name()));
            }
            // Other stores allow names that S3 does not, such as `my_bucket`.
            Err(failure) if failure.code.as_deref() == Some("InvalidBucketName") => {
                return Err(failure.fix(self.other_name()));
            }
            Err(failure) => return Err(failure),
        };
        let at_the_end = match here {
            None | Some(Versioning::Off) => wanted,
            Some(here) => here,
        };
        if wanted == Versioning::Suspended && at_the_end == Versioning::Enabled {
            // Versioning at the destination was enabled either deliberately or by an interrupted
            // import.
            report.setting(
                "suspended versioning",
                "versioning is enabled at the destination",
            );
        }
        if wanted == Versioning::Enabled && at_the_end == Versioning::Suspended && !is_inferred {
            report.only_at_destination("suspended versioning");
        }
        match here {
            None if self.is_dry_run => {}
            None => self.create(wanted, lock.is_some()).await?,
            Some(here) => self.adapt(here, wanted, lock.is_some()).await?,
        }
        if self.with_settings {
            self.warn_if_removed(LOCK, &read_lock, report).await?;
            self.copy_early_settings(report).await?;
        }
        Ok(Prepared {
            source_has_versions: wanted != Versioning::Off,
            exists: here.is_some() || !self.is_dry_run,
            lock,
            may_have_lock,
            at_the_end,
        })
    }

    /// Infers the versioning state for an access key without `s3:GetBucketVersioning`, by listing
    /// until a version has an ID. Suspended versioning is indistinguishable from enabled
    /// versioning.
    async fn infer_versioning(&self, report: &Report) -> Result<Versioning, Failure> {
        let listing = |has_versions| BucketListing {
            client: self.source,
            bucket: self.from,
            prefix: self.prefix,
            has_versions,
            with_imports: false,
            with_details: false,
        };
        let mut keys = listing(true).keys();
        let (versioning, evidence) = loop {
            match keys.next().await {
                Ok(Some(key)) => {
                    if key
                        .versions
                        .iter()
                        .any(|version| version.is_marker || !version.is_null())
                    {
                        break (
                            Versioning::Enabled,
                            "it has versions, so versioning is assumed to be enabled",
                        );
                    }
                }
                Ok(None) => {
                    break (
                        Versioning::Off,
                        "it has no versions, so versioning is assumed to be off",
                    );
                }
                Err(failure) if is_denied(&failure) => {
                    // If the access key cannot list objects either, fail here, before a bucket is
                    // created.
                    listing(false).keys().next().await?;
                    let why = "access denied; the source's access key needs s3:ListBucketVersions";
                    report.denied("older versions", why.to_owned(), self.with_settings);
                    return Ok(Versioning::Off);
                }
                Err(failure) => return Err(failure),
            }
        };
        report.warning(&format!(
            "the bucket's versioning cannot be read without s3:GetBucketVersioning; {evidence}"
        ));
        Ok(versioning)
    }

    async fn create(&self, versioning: Versioning, has_lock: bool) -> Result<(), Failure> {
        let create = ClientCall::new(Method::PUT).bucket(self.into);
        let create = match has_lock {
            true => create.header("x-amz-bucket-object-lock-enabled", "true"),
            false => create,
        };
        match self.here.send(create).await {
            // The response to an earlier attempt was lost.
            Err(failure) if failure.code.as_deref() == Some("BucketAlreadyOwnedByYou") => {}
            created => drop(created.map_err(|failure| failure.fix(self.other_name()))?),
        }
        match versioning {
            Versioning::Off => Ok(()),
            _ if self.preserves => versioning.write(self.here, self.into).await,
            _ => Versioning::Enabled.write(self.here, self.into).await,
        }
    }

    /// Completes the destination bucket after the last object.
    pub async fn finish(&self, prepared: &Prepared, report: &Report) -> Result<(), Failure> {
        if self.with_settings {
            self.copy_late_settings(prepared.lock.clone(), report)
                .await?;
        } else {
            // These two expose or delete data, so they are checked even with --no-settings.
            for setting in [POLICY, LIFECYCLE] {
                let read = get(self.source, self.from, setting.1).await;
                self.warn_if_removed(setting, &read, report).await?;
            }
        }
        match prepared.at_the_end {
            Versioning::Suspended if !self.is_dry_run => {
                Versioning::Suspended.write(self.here, self.into).await
            }
            _ => Ok(()),
        }
    }

    /// Enables versioning and object lock on an existing bucket only if it is empty, because
    /// neither can be undone.
    async fn adapt(
        &self,
        here: Versioning,
        wanted: Versioning,
        wants_lock: bool,
    ) -> Result<(), Failure> {
        let is_ready =
            here == Versioning::Enabled || (self.preserves && here == Versioning::Suspended);
        let needs_versions = wanted != Versioning::Off && !is_ready;
        let needs_lock = wants_lock && !self.has_lock_here().await?;
        if !needs_versions && !needs_lock {
            return Ok(());
        }
        if here == Versioning::Off || needs_lock {
            let call = ClientCall::new(Method::GET).bucket(self.into);
            let call = call.query("versions", "").query("max-keys", "1");
            let first = self.here.send_xml(call).await?;
            let is_empty = !["Version", "DeleteMarker"]
                .iter()
                .any(|name| first.all(name).next().is_some());
            if !is_empty {
                let what = if needs_lock {
                    "object lock"
                } else {
                    "versioning"
                };
                let what = format!(
                    "bucket {} already exists at the destination without {what}, which the source has",
                    self.into
                );
                return Err(Failure::new(Exit::Precondition, what).fix(self.other_name()));
            }
        }
        if self.is_dry_run {
            return Ok(());
        }
        Versioning::Enabled.write(self.here, self.into).await?;
        if needs_lock {
            let document = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></ObjectLockConfiguration>";
            put(self.here, self.into, LOCK.1, document.into()).await?;
        }
        Ok(())
    }

    pub(crate) async fn has_lock_here(&self) -> Result<bool, Failure> {
        match get(self.here, self.into, LOCK.1).await {
            Ok(_) => Ok(true),
            Err(failure) if failure.exit == Exit::NotFound => Ok(false),
            Err(failure) => Err(failure),
        }
    }

    fn other_name(&self) -> String {
        format!(
            "copy it into another bucket: minikv import --bucket {} --into NAME",
            self.from
        )
    }
}
