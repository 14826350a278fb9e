//! Copies the settings that decide who may use a bucket: its policy and its public access block.
//!
//! Always true:
//! * a public policy is copied only once the destination restricts it as the source does;
//! * a block is loosened only once the destination's policy is the source's, or is not public;
//! * no object is copied into a bucket that is more public than its source, unless `--no-settings`
//!   is given and the destination's policy is its own.

use bytes::Bytes;
use futures::future::try_join;
use minikv_model::auth::policy::{Policy, PolicyKind};
use minikv_model::object::name::without_tenant;

use super::documents::{is_public, is_shared, parsed};
use super::report::Report;
use super::settings::{BLOCK, Buckets, Setting, Sides, Wanted};
use super::{omissions, policy};
use minikv_client::exit::{Exit, Failure};

const POLICY: Setting = ("policy", "policy");
const ACL: Setting = ("public access", "acl");
const RESTRICTS: &str = "RestrictPublicBuckets";

pub(super) struct Access {
    policy: Sides,
    block: Sides,
}

fn has_flag(block: Option<&Bytes>, flag: &str) -> bool {
    let block = block.and_then(|block| parsed(block));
    block.is_some_and(|block| block.text_of(flag).trim().eq_ignore_ascii_case("true"))
}

/// Whether a block leaves a public policy without effect.
fn restricts(block: Option<&Bytes>) -> bool {
    has_flag(block, RESTRICTS)
}

/// A block that has the restrictions of both sides, but admits a new public policy. `None` if neither
/// side forbids that.
fn admitting_policy(block: &Sides) -> Option<Bytes> {
    let has = |flag: &str| has_flag(block.wanted(), flag) || has_flag(block.ours.as_ref(), flag);
    let flags = ["BlockPublicAcls", "IgnorePublicAcls", RESTRICTS].into_iter();
    let flags = String::from_iter(flags.map(|flag| format!("<{flag}>{}</{flag}>", has(flag))));
    let document =
        format!("<PublicAccessBlockConfiguration>{flags}</PublicAccessBlockConfiguration>");
    has("BlockPublicPolicy").then(|| document.into())
}

impl Buckets<'_> {
    fn is_public_policy(&self, document: Option<&Bytes>) -> bool {
        let kind = PolicyKind::Bucket(without_tenant(self.into));
        document.is_some_and(|text| Policy::parse(text, kind).is_ok_and(|it| it.is_public()))
    }

    pub(super) async fn read_access(&self, report: &Report) -> Result<Access, Failure> {
        let [policy, block] = [POLICY, BLOCK].map(|setting| self.read_both(setting, report));
        let (policy, block) = try_join(policy, block).await?;
        Ok(Access { policy, block })
    }

    /// Fails if the destination would show the objects to more people than the source does.
    pub(super) async fn guard_access(&self, report: &Report) -> Result<(), Failure> {
        let (access, acl) = try_join(self.read_access(report), self.read_both(ACL, report)).await?;
        let has_public_acl = |acl: Option<&Bytes>| acl.is_some_and(|acl| is_public(acl));
        if self.with_settings && has_public_acl(acl.wanted()) {
            let fix = "use a bucket policy to make the bucket public: aws s3api put-bucket-policy";
            report.setting(ACL.0, fix);
        } else if self.with_settings
            && (acl.wanted().and_then(|acl| parsed(acl))).is_some_and(|acl| is_shared(&acl))
        {
            let text = "not copied: the bucket ACL's grants to other accounts";
            report.advise(text, omissions::CHECK);
        }
        let ours = access.policy.ours.as_ref();
        let is_imported = ours.is_some_and(|ours| self.has_written(POLICY.1, ours));
        let is_checked = self.is_public_policy(ours) && (self.with_settings || is_imported);
        let what = if is_checked && !self.copy_access(access, report).await? {
            "policy"
        } else if self.with_settings
            && has_public_acl(acl.ours.as_ref())
            && !has_public_acl(acl.wanted())
        {
            "ACL"
        } else {
            return Ok(());
        };
        let what = format!(
            "the {what} of bucket {} makes it more public than the source, so no object was copied",
            self.into
        );
        let fix = if is_imported {
            "add --delete to remove what the source has removed, or change the policy at the destination"
        } else {
            "remove that public access at the destination, or keep it with --no-settings"
        };
        Err(Failure::new(Exit::Precondition, what).fix(fix))
    }

    /// Returns whether the destination's policy is then no more public than the source's.
    pub(super) async fn copy_access(
        &self,
        access: Access,
        report: &Report,
    ) -> Result<bool, Failure> {
        let Access {
            mut policy,
            mut block,
        } = access;
        if let Some(document) = policy.wanted().cloned() {
            policy.theirs = if self.from == without_tenant(self.into) {
                let warning = policy::warning(&document, self.from);
                if let Some(warning) = warning.filter(|_| self.with_settings) {
                    report.advise(&warning, policy::REVIEW);
                }
                Wanted::Set(policy::standard(document))
            } else {
                let why = format!(
                    "it refers to bucket {}; put it at the destination with the new bucket name",
                    self.from
                );
                self.omit_policy(&why, report)
            };
        }
        let is_new_and_public = self.is_public_policy(policy.wanted()) && !policy.are_equal();
        if is_new_and_public
            && self.may_replace(&block)
            && let Some(interim) = admitting_policy(&block)
        {
            let mut first = Sides {
                theirs: Wanted::Set(interim),
                ..block.clone()
            };
            self.follow(&mut first, report).await?;
            block.ours = first.ours;
        } else if !restricts(block.ours.as_ref()) {
            self.follow(&mut block, report).await?;
        }
        let may_be_restricted = block.theirs == Wanted::Unknown || restricts(block.wanted());
        if is_new_and_public && may_be_restricted && !restricts(block.ours.as_ref()) {
            let why =
                "it is public, and the source's public access block could not be read or copied";
            policy.theirs = self.omit_policy(why, report);
        }
        self.follow(&mut policy, report).await?;
        let is_public = self.is_public_policy(policy.ours.as_ref());
        if !is_public || policy.are_equal() || may_be_restricted {
            self.follow(&mut block, report).await?;
        } else if self.with_settings && restricts(block.ours.as_ref()) {
            report.setting(
                BLOCK.0,
                "it is kept, because the destination has a public policy that the source lacks",
            );
        }
        let is_exposed = is_public && !restricts(block.ours.as_ref());
        if is_exposed && block.theirs == Wanted::Unknown {
            let why = "the policy is public, and the source's access key needs s3:GetBucketPublicAccessBlock";
            report.setting(BLOCK.0, why);
        }
        Ok(!is_exposed || (policy.are_equal() && !may_be_restricted))
    }

    /// Whether this run may give the destination the source's setting.
    fn may_replace(&self, sides: &Sides) -> bool {
        let is_imported =
            (sides.ours.as_ref()).is_none_or(|ours| self.has_written(sides.setting.1, ours));
        let is_removed = sides.theirs == Wanted::Unset && self.deletes;
        self.with_settings && is_imported && (sides.wanted().is_some() || is_removed)
    }

    fn omit_policy(&self, why: &str, report: &Report) -> Wanted {
        if self.with_settings {
            report.setting(POLICY.0, why);
        }
        Wanted::Unknown
    }
}
