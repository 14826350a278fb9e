//! The source or destination of a copy: a local path, or a key in a bucket.
//!
//! Always true: no key leads to a path outside the destination directory.

use std::fmt;
use std::path::PathBuf;

use crate::objects::object_listing::as_folder;
use minikv_client::connection::strip_scheme;
use minikv_client::exit::{Exit, Failure};

#[derive(Clone, Debug)]
pub enum CopyLocation {
    Local(PathBuf),
    Remote { bucket: String, key: String },
}

impl CopyLocation {
    pub fn parse(text: &str) -> Result<CopyLocation, &'static str> {
        let Some(path) = strip_scheme(text) else {
            return match text {
                "" => Err("the path is empty"),
                "-" => Err("use minikv put and minikv get for standard input and output"),
                _ if resembles_url(text) => {
                    Err("write s3://BUCKET/KEY for a bucket, or start a local path with ./")
                }
                _ => Ok(CopyLocation::Local(text.into())),
            };
        };
        match path.split_once('/').unwrap_or((path, "")) {
            ("", _) => Err("the bucket name is missing"),
            (bucket, key) => Ok(CopyLocation::Remote {
                bucket: bucket.to_owned(),
                key: key.to_owned(),
            }),
        }
    }

    /// As in a local path, `.` is the folder itself. A source is taken literally, so that such keys
    /// remain readable.
    pub fn parse_destination(text: &str) -> Result<CopyLocation, &'static str> {
        let mut location = CopyLocation::parse(text)?;
        if let CopyLocation::Remote { key, .. } = &mut location {
            if key.split('/').any(|segment| segment == "..") {
                return Err("`..` would become part of the key; name the folder itself");
            }
            *key = key
                .split_inclusive('/')
                .filter(|segment| !matches!(*segment, "." | "./"))
                .collect();
        }
        Ok(location)
    }

    /// The last segment.
    pub fn name(&self) -> String {
        self.to_string()
            .rsplit('/')
            .find(|name| !name.is_empty())
            .unwrap_or_default()
            .to_owned()
    }

    pub(crate) fn is_folder(&self) -> bool {
        match self {
            CopyLocation::Local(path) => path.is_dir() || path.to_string_lossy().ends_with('/'),
            CopyLocation::Remote { key, .. } => key.is_empty() || key.ends_with('/'),
        }
    }

    /// The location of `name` in this folder.
    pub fn join(&self, name: &str) -> Result<CopyLocation, Failure> {
        match self {
            CopyLocation::Remote { bucket, key } => Ok(CopyLocation::Remote {
                bucket: bucket.clone(),
                key: as_folder(key) + name,
            }),
            CopyLocation::Local(_)
                if name
                    .split_terminator('/')
                    .any(|segment| ["", ".", ".."].contains(&segment)) =>
            {
                Err(Failure::new(
                    Exit::Failure,
                    format!("cannot copy {name:?}: it is not a relative path without `.` and `..`"),
                )
                .fix("minikv export escapes such keys"))
            }
            CopyLocation::Local(path) => Ok(CopyLocation::Local(path.join(name))),
        }
    }
}

/// Another scheme, such as `gs://`, or a mistyped `s3://`.
fn resembles_url(text: &str) -> bool {
    text.split_once(':').is_some_and(|(scheme, rest)| {
        scheme.eq_ignore_ascii_case("s3") || (rest.starts_with("//") && !scheme.contains('/'))
    })
}

impl fmt::Display for CopyLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CopyLocation::Local(path) => path.display().fmt(f),
            CopyLocation::Remote { bucket, key } => write!(f, "s3://{bucket}/{key}"),
        }
    }
}
