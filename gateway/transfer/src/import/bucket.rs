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

use super::documents::parsed;
use super::listing::BucketListing;
use super::omissions;
use super::product::Product;
use super::report::Report;
use super::settings::{
    Buckets, LOCK, LOCK_WITHOUT_RULE, Wanted, get, is_denied, is_not_offered, wanted as read_wanted,
};
use super::transfer::{at_source, expect};
use minikv_client::exit::{Exit, Failure};
use minikv_client::{CliClient, ClientCall};

const VERSIONING: &str = "versioning";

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

    fn document(self) -> Bytes {
        let status = match self {
            Versioning::Suspended => "Suspended",
            Versioning::Enabled | Versioning::Off => "Enabled",
        };
        format!("<VersioningConfiguration><Status>{status}</Status></VersioningConfiguration>")
            .into()
    }
}

/// The state of both buckets before the import.
pub struct Inspected {
    pub product: Product,
    wanted: Versioning,
    /// `None` if the destination bucket does not exist.
    here: Option<Versioning>,
    /// The versioning state to leave after the last object is copied.
    at_the_end: Versioning,
    pub has_lock: bool,
    pub has_lock_here: bool,
    /// Whether the source bucket might use object lock. This includes a versioned bucket whose lock
    /// configuration the source's access key is not allowed to read.
    pub may_have_lock: bool,
    default_retention: Wanted,
    /// Whether objects at the source can have ACLs.
    pub may_have_acls: bool,
}

impl Inspected {
    /// Whether the source bucket has, or ever had, versioning. If not, it is listed without
    /// versions, which every store supports.
    pub fn source_has_versions(&self) -> bool {
        self.wanted != Versioning::Off
    }

    pub fn exists(&self) -> bool {
        self.here.is_some()
    }
}

impl Buckets<'_> {
    /// Changes nothing. Fails if the destination bucket cannot take the source's objects.
    pub async fn inspect(&self, report: &Report) -> Result<Inspected, Failure> {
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
        let (read_lock, ownership, product) = futures::join!(
            get(self.source, self.from, LOCK.1),
            get(self.source, self.from, "ownershipControls"),
            self.source_product(),
        );
        let product = product?;
        let lock = read_lock.as_ref().ok().and_then(|lock| parsed(lock));
        let has_lock = lock.is_some_and(|lock| !lock.children.is_empty());
        let (default_retention, may_have_lock) = match read_lock {
            // Object lock requires versioning, so this unversioned bucket cannot have it.
            Err(failure) if is_denied(&failure) && wanted == Versioning::Off && !is_inferred => {
                (Wanted::Unset, false)
            }
            Err(failure) if is_denied(&failure) => {
                let why = "access denied; the source's access key needs s3:GetBucketObjectLockConfiguration";
                report.denied("object lock", why.to_owned(), self.with_settings);
                (Wanted::Unknown, true)
            }
            read => (read_wanted(LOCK, read, Some(report))?, has_lock),
        };
        if is_inferred && has_lock {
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
        if here.is_some() {
            self.read_written().await?;
        }
        let at_the_end = match here {
            None | Some(Versioning::Off) => wanted,
            Some(here) if wanted == Versioning::Off || is_inferred => here,
            Some(here) if self.has_written(VERSIONING, &here.document()) => wanted,
            Some(here) => here,
        };
        if wanted == Versioning::Suspended && at_the_end == Versioning::Enabled {
            report.setting(
                "suspended versioning",
                "versioning is enabled at the destination",
            );
        }
        if wanted == Versioning::Enabled && at_the_end == Versioning::Suspended && !is_inferred {
            if self.with_settings {
                report.setting("versioning", "it is suspended at the destination");
            } else {
                report.only_at_destination("suspended versioning");
            }
        }
        let ownership = ownership.ok().and_then(|document| parsed(&document));
        let disables_acls = ownership.is_some_and(|controls| {
            let mut rules = controls.all("Rule");
            rules.any(|rule| rule.text_of("ObjectOwnership") == "BucketOwnerEnforced")
        });
        let inspected = Inspected {
            product,
            wanted,
            here,
            at_the_end,
            has_lock,
            has_lock_here: here.is_some() && self.has_lock_here().await?,
            may_have_lock,
            default_retention,
            may_have_acls: product != Product::Minio && !disables_acls,
        };
        self.check_adaptable(&inspected).await?;
        Ok(inspected)
    }

    /// Prepares the destination bucket for the first object. Returns whether it has a default retention.
    pub async fn prepare(&self, inspected: &Inspected, report: &Report) -> Result<bool, Failure> {
        if !self.is_dry_run {
            self.create_or_adapt(inspected).await?;
        }
        self.guard_access(report).await?;
        if self.with_settings {
            self.copy_early_settings(report).await?;
        }
        // A new default retention waits for the last object, but a removed one must not lock any.
        match inspected.default_retention {
            Wanted::Unset if self.with_settings => self.follow_lock(&Wanted::Unset, report).await,
            _ => Ok(self.at_destination(LOCK.1).await?.is_some()),
        }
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

    async fn write_versioning(&self, versioning: Versioning) -> Result<(), Failure> {
        self.write(VERSIONING, Some(versioning.document())).await
    }

    async fn create_or_adapt(&self, inspected: &Inspected) -> Result<(), Failure> {
        if !inspected.exists() {
            let mut create = ClientCall::new(Method::PUT).bucket(self.into);
            if inspected.has_lock {
                create = create.header("x-amz-bucket-object-lock-enabled", "true");
            }
            match self.here.send(create).await {
                // The response to an earlier attempt was lost.
                Err(failure) if failure.code.as_deref() == Some("BucketAlreadyOwnedByYou") => {}
                created => drop(created.map_err(|failure| failure.fix(self.other_name()))?),
            }
        }
        let needs_lock = inspected.exists() && inspected.has_lock && !inspected.has_lock_here;
        let versioning = match (inspected.wanted, inspected.here) {
            (Versioning::Off, _) | (_, Some(Versioning::Enabled)) => None,
            _ if needs_lock || !self.preserves => Some(Versioning::Enabled),
            (_, Some(Versioning::Suspended)) => None,
            (wanted, _) => Some(wanted),
        };
        if let Some(versioning) = versioning {
            self.write_versioning(versioning).await?;
        }
        if needs_lock {
            self.write(LOCK.1, Some(LOCK_WITHOUT_RULE.into())).await?;
        }
        Ok(())
    }

    /// Completes the destination bucket after the last object.
    pub async fn finish(&self, inspected: &Inspected, report: &Report) -> Result<(), Failure> {
        if !self.is_dry_run && inspected.source_has_versions() {
            let (now, _) = Versioning::read(self.here, self.into).await?;
            if now != inspected.at_the_end {
                self.write_versioning(inspected.at_the_end).await?;
            }
        }
        self.copy_late_settings(&inspected.default_retention, report)
            .await
    }

    /// An existing bucket gets versioning and object lock only if it is empty, because neither can
    /// be undone.
    async fn check_adaptable(&self, inspected: &Inspected) -> Result<(), Failure> {
        let what = match inspected.here {
            Some(_) if inspected.has_lock && !inspected.has_lock_here => "object lock",
            Some(Versioning::Off) if inspected.source_has_versions() => "versioning",
            _ => return Ok(()),
        };
        let call = ClientCall::new(Method::GET).bucket(self.into);
        let call = call.query("versions", "").query("max-keys", "1");
        let first = self.here.send_xml(call).await?;
        if first
            .all("Version")
            .chain(first.all("DeleteMarker"))
            .count()
            == 0
        {
            return Ok(());
        }
        let what = format!(
            "bucket {} already exists at the destination without {what}, which the source has",
            self.into
        );
        Err(Failure::new(Exit::Precondition, what).fix(self.other_name()))
    }

    async fn has_lock_here(&self) -> Result<bool, Failure> {
        match get(self.here, self.into, LOCK.1).await {
            Ok(_) => Ok(true),
            Err(failure) if failure.exit == Exit::NotFound => Ok(false),
            // The listings are then not trusted to show that a copy has no lock.
            Err(failure) if is_denied(&failure) => Ok(true),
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
