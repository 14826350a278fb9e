//! The `Resource` and `NotResource` elements of a statement.

use super::error::{PolicySyntaxError, quoted, refusal};
use super::json::Value;
use super::pattern::{Match, Pattern};
use super::request::Request;
use super::{Dialect, PolicyKind, Syntax};
use crate::auth::action::{Action, ActionScope};

#[derive(Clone, PartialEq, Eq, Debug)]
enum ResourceEntry {
    /// `*`, which also covers resources outside S3.
    Everything,
    /// The part of the ARN after `arn:aws:s3:::`.
    Path(Pattern),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Resources(Vec<ResourceEntry>);

const INVALID: &str = "Policy has invalid resource";
const WRITE: &str = "write \"arn:aws:s3:::BUCKET\" for a bucket, \"arn:aws:s3:::BUCKET/*\" for its objects, or both";

impl Resources {
    pub const NONE: Resources = Resources(Vec::new());

    pub fn read(
        value: &Value,
        kind: PolicyKind<'_>,
        syntax: Syntax,
    ) -> Result<Resources, PolicySyntaxError> {
        let mut all = Vec::new();
        for (at, text) in value.texts(INVALID, WRITE)? {
            if text == "*" {
                all.push(ResourceEntry::Everything);
                continue;
            }
            if syntax == Syntax::Minio && text.starts_with("arn:minio:kms:") {
                continue;
            }
            let Some(path) = path_of(text) else {
                let advice = format!("{} is not an S3 resource; {WRITE}", quoted(text));
                return Err(refusal(at, INVALID, advice));
            };
            let pattern = Pattern::read(path, at, syntax)?;
            if let PolicyKind::Bucket(bucket) = kind
                && !applies(&pattern, bucket, ActionScope::Bucket)
                && !applies(&pattern, bucket, ActionScope::Object)
            {
                let advice = format!(
                    "{} is not in this bucket; write \"arn:aws:s3:::{bucket}\" for the bucket, \
                     \"arn:aws:s3:::{bucket}/*\" for its objects, or both",
                    quoted(text)
                );
                return Err(refusal(at, INVALID, advice));
            }
            all.push(ResourceEntry::Path(pattern));
        }
        Ok(Resources(all))
    }

    pub fn matches(&self, request: &Request<'_>) -> Match {
        self.matches_path(
            request.path.as_deref(),
            request.minio_path.as_deref(),
            request,
        )
    }

    /// Matches the request's bucket by MinIO's rules, even if the request targets an object.
    pub(crate) fn matches_bucket(&self, request: &Request<'_>) -> Match {
        let path = request.path.as_deref();
        let bucket = path.and_then(|path| path.split('/').next());
        let with_slash = bucket.map(|bucket| format!("{bucket}/"));
        self.matches_path(bucket, with_slash.as_deref(), request)
    }

    fn matches_path(
        &self,
        path: Option<&str>,
        minio_path: Option<&str>,
        request: &Request<'_>,
    ) -> Match {
        Match::any(self.0.iter().map(|named| match (named, path) {
            (ResourceEntry::Everything, _) => Match::Yes,
            (ResourceEntry::Path(_), None) => Match::No,
            (ResourceEntry::Path(pattern), Some(path)) => match minio_path {
                None => pattern.matches(path, request),
                // MinIO matches the pattern against `BUCKET/`. A pattern without wildcards can also
                // match the bare bucket name.
                Some(with_slash) => match pattern.matches(with_slash, request) {
                    Match::No if !pattern.has_wildcards() => pattern.matches(path, request),
                    matched => matched,
                },
            },
        }))
    }

    /// Compares the dialects on one example bucket for each pattern.
    pub(crate) fn cover_same_buckets_in_both_dialects(&self) -> bool {
        let agree = |bucket: &[u8]| {
            let with_slash = [bucket, b"/"].concat();
            let in_aws = |one: &Pattern| one.matches_example(bucket);
            let in_minio = |one: &Pattern| {
                one.matches_example(&with_slash) || (!one.has_wildcards() && in_aws(one))
            };
            self.patterns().any(in_aws) == self.patterns().any(in_minio)
        };
        self.0.contains(&ResourceEntry::Everything)
            || self.patterns().all(|pattern| {
                let example = pattern.example();
                example.split(|byte| *byte == b'/').take(1).all(agree)
            })
    }

    /// Whether any of the resources can match this bucket (for `ActionScope::Bucket`), or an object
    /// in it.
    pub fn apply(&self, bucket: &str, scope: ActionScope) -> bool {
        self.0.iter().any(|named| match named {
            ResourceEntry::Everything => scope != ActionScope::Service,
            ResourceEntry::Path(pattern) => applies(pattern, bucket, scope),
        })
    }

    /// Whether they cover every resource that this action can apply to.
    pub(crate) fn are_all(&self, action: Action, dialect: Dialect) -> bool {
        self.0.iter().any(|named| match named {
            ResourceEntry::Everything => true,
            ResourceEntry::Path(pattern) => {
                let is_all =
                    pattern.is_anything() || (dialect == Dialect::Minio && pattern.is_any_object());
                action.name().starts_with("s3:") && is_all
            }
        })
    }

    pub fn patterns(&self) -> impl Iterator<Item = &Pattern> {
        self.0.iter().filter_map(|named| match named {
            ResourceEntry::Everything => None,
            ResourceEntry::Path(pattern) => Some(pattern),
        })
    }
}

fn applies(pattern: &Pattern, bucket: &str, scope: ActionScope) -> bool {
    match scope {
        ActionScope::Service => false,
        ActionScope::Bucket => pattern.matches_text(bucket),
        ActionScope::Object => pattern.can_begin(&[bucket, "/"].concat()),
    }
}

/// `arn:aws:s3:::PATH`, where a part before the path may be `*`.
fn path_of(arn: &str) -> Option<&str> {
    let mut parts = arn.splitn(6, ':');
    let is_s3 = ["arn", "aws", "s3", "", ""].iter().all(|wanted| {
        let part = parts.next();
        part == Some(*wanted) || (part == Some("*") && *wanted != "arn")
    });
    parts.next().filter(|path| is_s3 && !path.is_empty())
}
