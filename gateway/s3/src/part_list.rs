//! Parses the part list of CompleteMultipartUpload, because s3s's type lacks the newer checksum
//! algorithms.

use bytes::Bytes;
use minikv_model::object::checksum::{Algorithm, ChecksumError};
use minikv_model::object::complete_plan::ListedPart;

use super::error::WireError;
use super::request_xml::{self, Element};

/// The placeholder that s3s receives instead of the list.
pub(crate) fn stand_in(list: Bytes) -> Bytes {
    if list.is_empty() {
        list
    } else {
        Bytes::from_static(b"<CompleteMultipartUpload/>")
    }
}

pub fn read(xml: &[u8]) -> Result<Vec<ListedPart>, WireError> {
    request_xml::read(xml, |list| {
        if list.name != "CompleteMultipartUpload" {
            return Err(WireError::malformed_xml());
        }
        list.all("Part").map(part).collect()
    })
}

fn part(listed: &Element<'_>) -> Result<ListedPart, WireError> {
    let (mut number, mut etag, mut checksum) = (None, None, None);
    for element in &listed.children {
        let value = element.value.trim();
        let twice = match element.name {
            "PartNumber" => number.replace(value).is_some(),
            "ETag" => etag.replace(value).is_some(),
            name => {
                // Reject an unknown checksum, because it cannot be verified.
                let algorithm = name.strip_prefix("Checksum").and_then(Algorithm::by_name);
                let algorithm = algorithm.ok_or_else(WireError::malformed_xml)?;
                // Only one is allowed, because the upload has one algorithm.
                if checksum.replace((algorithm, value.to_owned())).is_some() {
                    return Err(ChecksumError::Several.into());
                }
                false
            }
        };
        if twice {
            return Err(WireError::malformed_xml());
        }
    }
    let (Some(number), Some(etag)) = (number, etag) else {
        return Err(WireError::malformed_xml());
    };
    Ok(ListedPart {
        // Invalid part numbers get the same error as 0.
        number: number.parse().unwrap_or(0),
        // A proxy might have turned the part's ETag into a weak one.
        etag: etag.trim_start_matches("W/").trim_matches('"').to_owned(),
        checksum,
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn list(part: &str) -> Result<Vec<ListedPart>, WireError> {
        read(
            format!("<CompleteMultipartUpload><Part>{part}</Part></CompleteMultipartUpload>")
                .as_bytes(),
        )
    }

    #[test]
    fn part_may_have_a_checksum_of_any_algorithm() {
        for algorithm in Algorithm::ALL {
            let name = format!("Checksum{}", algorithm.name());
            let part = format!("<PartNumber>3</PartNumber><ETag>\"e\"</ETag><{name}>sum</{name}>");
            let expected = ListedPart {
                number: 3,
                etag: "e".to_owned(),
                checksum: Some((algorithm, "sum".to_owned())),
            };
            assert_eq!(list(&part), Ok(vec![expected]));
        }
    }

    #[test]
    fn part_with_missing_or_extra_elements_is_rejected() {
        let whole = "<PartNumber>1</PartNumber><ETag>e</ETag>";
        assert!(list(whole).is_ok());
        for (part, code) in [
            ("<ETag>e</ETag>", "MalformedXML"),
            ("<PartNumber>1</PartNumber>", "MalformedXML"),
            (&format!("{whole}<ETag>f</ETag>"), "MalformedXML"),
            (&format!("{whole}<Size>1</Size>"), "MalformedXML"),
            (
                &format!("{whole}<ChecksumCRC99>x</ChecksumCRC99>"),
                "MalformedXML",
            ),
            (
                &format!("{whole}<ChecksumMD5>x</ChecksumMD5><ChecksumSHA1>y</ChecksumSHA1>"),
                "InvalidRequest",
            ),
        ] {
            assert_eq!(list(part).unwrap_err().code, code, "{part}");
        }
        assert!(read(b"").is_err());
        assert!(read(b"<CompleteMultipartUpload>").is_err());
        assert!(read(b"<Other/>").is_err());
    }
}
