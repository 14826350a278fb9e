//! `x-amz-copy-source`: `bucket/key`, percent-encoded, with an optional leading slash and an
//! optional `?versionId=…`.
//!
//! s3s also parses this header, but it rejects some bucket names and non-ASCII keys. It therefore
//! receives a placeholder.

use minikv_model::auth::canonical;
use minikv_model::object::name::{check_bucket_name, is_tenant_bucket};

use super::error::WireError;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SourceName {
    pub bucket: String,
    /// Not empty.
    pub key: String,
    /// `?versionId=`.
    pub version: Option<String>,
}

fn refused(message: &str, text: &str) -> WireError {
    WireError::bad("InvalidArgument", message)
        .detail("ArgumentName", "x-amz-copy-source")
        .detail("ArgumentValue", text)
}

impl SourceName {
    /// Parses the header.
    pub fn parse(text: &str) -> Result<SourceName, WireError> {
        let decode = |part: &str| {
            canonical::decode(part, false)
                .map_err(|_| refused("Invalid copy source encoding", text))
        };
        let (path, version) = match text.split_once("?versionId=") {
            Some((path, version)) => (path, Some(decode(version)?)),
            None => (text, None),
        };
        let path = decode(path)?;
        if path.starts_with("arn:") && !path.split('/').next().is_some_and(is_tenant_bucket) {
            // ARNs name access points, which minikv does not have.
            return Err(WireError::unsupported("access points in x-amz-copy-source"));
        }
        let path = path.strip_prefix('/').unwrap_or(&path);
        let (bucket, key) = path
            .split_once('/')
            .filter(|(_, key)| !key.is_empty())
            .ok_or_else(|| {
                refused(
                    "Copy Source must mention the source bucket and key: sourcebucket/sourcekey",
                    text,
                )
            })?;
        if check_bucket_name(bucket).is_err() && !is_tenant_bucket(bucket) {
            return Err(refused("Invalid copy source bucket name", text));
        }
        Ok(SourceName {
            bucket: bucket.to_owned(),
            key: key.to_owned(),
            version,
        })
    }

    pub fn text(&self) -> String {
        // The colon after a tenant stays as clients send it.
        let bucket = canonical::encode(&self.bucket, false).replace("%3A", ":");
        let mut text = format!("{bucket}/{}", canonical::encode(&self.key, true));
        if let Some(version) = &self.version {
            text.push_str("?versionId=");
            canonical::encode_into(&mut text, version, false);
        }
        text
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn copy_source_is_parsed_in_every_form_that_clients_send() {
        for (text, key, version) in [
            ("/bucket/a%20b", "a b", None),
            ("bucket/dir/ä+%2B", "dir/ä++", None),
            ("bucket//a", "/a", None),
            ("%2Fbucket%2Fa%3FversionId%3D1", "a?versionId=1", None),
            ("bucket/a?versionId=null", "a", Some("null")),
            ("bucket/a%", "a%", None),
        ] {
            let source = SourceName::parse(text).unwrap();
            assert_eq!(
                (
                    source.bucket.as_str(),
                    source.key.as_str(),
                    source.version.as_deref()
                ),
                ("bucket", key, version)
            );
            assert_eq!(SourceName::parse(&source.text()).unwrap(), source);
        }
        assert_eq!(SourceName::parse("kv/a").unwrap().bucket, "kv");
        for bad in [
            "",
            "/",
            "bucket",
            "bucket/",
            "/bucket/",
            "B_/a",
            "bucket/%ff",
        ] {
            let error = SourceName::parse(bad).unwrap_err();
            assert_eq!(error.code, "InvalidArgument", "{bad}");
        }
        let arn = SourceName::parse("arn:aws:s3:us-east-1:1:accesspoint/n/object/k");
        assert_eq!(arn.unwrap_err().code, "InvalidRequest");
    }

    #[test]
    fn rewritten_source_names_the_same_tenant() {
        for (text, bucket) in [
            ("acme:photos/a", "acme:photos"),
            ("/arn:photos/a", "arn:photos"),
            ("%2561cme:photos/a", "%61cme:photos"),
            ("a%3FversionId%3D1:photos/a", "a?versionId=1:photos"),
        ] {
            let source = SourceName::parse(text).unwrap();
            assert_eq!(source.bucket, bucket);
            assert_eq!(SourceName::parse(&source.text()).unwrap(), source);
        }
    }
}
