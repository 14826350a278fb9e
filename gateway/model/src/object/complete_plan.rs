//! Validates the part list of CompleteMultipartUpload and computes the resulting object.
//!
//! ```text
//!   the client's list  --.
//!   the parts' rows    ---+--> checked --> ETag, length, checksum, numbers
//!   the upload's kind  --'
//! ```
//! Always true:
//! * part numbers are ascending, every part but the last has at least 5 MiB, and every listed ETag
//!   matches the stored part;
//! * the checksum is computed from the stored parts' checksums, and any checksums that the client
//!   sends must match.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;

use super::checksum::{self, Algorithm, Checksum, ChecksumKind};
use super::etag;
use super::record::PartRecord;

/// Minimum size of every part except the last.
pub const MIN_PART: u64 = 5 << 20;
/// Maximum number of parts.
pub const MAX_PARTS: u32 = 10_000;

/// An entry in the client's list.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ListedPart {
    pub number: u32,
    /// With or without quotes.
    pub etag: String,
    /// Base64, when the client sent one.
    pub checksum: Option<(Algorithm, String)>,
}

/// A part as it is stored.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoredPart {
    pub number: u32,
    /// Without quotes.
    pub etag: String,
    /// After compression and encryption.
    pub stored: u64,
    pub record: PartRecord,
}

impl StoredPart {
    /// The size that clients see.
    pub fn size(&self) -> u64 {
        self.record.size(self.stored)
    }
}

/// What the client claims about the whole object.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct WholeClaims {
    /// `x-amz-checksum-…` in base64, with `-N` if it is composite.
    pub checksum: Option<(Algorithm, String)>,
    /// `x-amz-checksum-type`.
    pub kind: Option<ChecksumKind>,
    /// `x-amz-mp-object-size`.
    pub size: Option<u64>,
}

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum CompleteError {
    #[error("You must specify at least one part")]
    NoParts,
    #[error("Part number must be an integer between 1 and {MAX_PARTS}, inclusive")]
    PartNumber,
    #[error("The list of parts was not in ascending order. Parts must be ordered by part number.")]
    Order,
    /// A part is missing, or its ETag or checksum does not match.
    #[error(
        "One or more of the specified parts could not be found. The part may not have been uploaded, or the specified entity tag may not match the part's entity tag."
    )]
    InvalidPart { number: u32 },
    /// A part before the last is too small.
    #[error("Your proposed upload is smaller than the minimum allowed size")]
    TooSmall {
        number: u32,
        size: u64,
        etag: String,
    },
    /// The upload was created with a different checksum type.
    #[error(
        "The upload was created using the {0} checksum mode. The complete request must use the same checksum mode."
    )]
    KindDiffers(&'static str),
    /// The parts have no checksums in the algorithm claimed for the whole object.
    #[error(
        "The object's {claimed} cannot be verified, because the upload was created with {known}. Send \
         x-amz-checksum-algorithm: {claimed} with CreateMultipartUpload."
    )]
    OtherAlgorithm {
        claimed: &'static str,
        known: &'static str,
    },
    /// The checksum claimed for the object does not match its parts.
    #[error("The {0} you specified did not match the calculated checksum.")]
    Differs(&'static str),
    /// The size claimed for the object does not match its parts.
    #[error(
        "The provided 'x-amz-mp-object-size' header does not match what was computed: {0} bytes"
    )]
    SizeDiffers(u64),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CompletePlan {
    /// The object's ETag, including the `-N` suffix.
    pub etag: String,
    /// The size that clients see.
    pub size: u64,
    /// After compression and encryption.
    pub stored: u64,
    /// The object's checksum, in the upload's algorithm and type. `None` if a part lacks such a
    /// checksum, which is the case for parts copied by older versions.
    pub checksum: Option<Checksum>,
    /// The part numbers, in ascending order.
    pub numbers: Vec<u32>,
    /// Whether any part is compressed.
    pub packed: bool,
}

/// Checks the numbers of a list, before any part is looked up.
pub fn check_order(listed: &[ListedPart]) -> Result<(), CompleteError> {
    if listed.is_empty() {
        return Err(CompleteError::NoParts);
    }
    if listed
        .iter()
        .any(|part| !(1..=MAX_PARTS).contains(&part.number))
    {
        return Err(CompleteError::PartNumber);
    }
    if listed
        .windows(2)
        .any(|pair| pair[0].number >= pair[1].number)
    {
        return Err(CompleteError::Order);
    }
    Ok(())
}

/// Validates the client's list against the stored parts and computes the resulting object. `stored`
/// is sorted by number and can contain parts that are not in the list.
pub fn complete(
    listed: &[ListedPart],
    stored: &[StoredPart],
    (algorithm, kind): (Algorithm, ChecksumKind),
    claims: &WholeClaims,
) -> Result<CompletePlan, CompleteError> {
    check_order(listed)?;
    let mut parts = Vec::with_capacity(listed.len());
    for part in listed {
        let invalid = || CompleteError::InvalidPart {
            number: part.number,
        };
        let at = stored
            .binary_search_by_key(&part.number, |s| s.number)
            .map_err(|_| invalid())?;
        let found = &stored[at];
        if etag::unquoted(&part.etag) != found.etag {
            return Err(invalid());
        }
        // Reject a checksum that cannot be verified because the part has none in that algorithm.
        if let Some((algorithm, claimed)) = &part.checksum
            && found
                .record
                .checksum(*algorithm)
                .is_none_or(|known| known.text() != *claimed)
        {
            return Err(invalid());
        }
        parts.push(found);
    }
    let small = parts
        .iter()
        .rev()
        .skip(1)
        .rev()
        .find(|part| part.size() < MIN_PART);
    if let Some(part) = small {
        return Err(CompleteError::TooSmall {
            number: part.number,
            size: part.size(),
            etag: part.etag.clone(),
        });
    }
    let size = parts.iter().map(|part| part.size()).sum();
    if claims.size.is_some_and(|claimed| claimed != size) {
        return Err(CompleteError::SizeDiffers(size));
    }
    let etags = parts.iter().map(|part| part.etag.as_str());
    // Every part's ETag is an MD5, so a valid list cannot contain anything else.
    let etag = etag::multipart_etag(etags).ok_or(CompleteError::InvalidPart {
        number: parts[0].number,
    })?;
    let checksum = whole_checksum(&parts, algorithm, kind);
    check_claims(checksum.as_ref(), (algorithm, kind), claims)?;
    Ok(CompletePlan {
        etag,
        size,
        stored: parts.iter().map(|part| part.stored).sum(),
        checksum,
        numbers: parts.iter().map(|part| part.number).collect(),
        packed: parts.iter().any(|part| part.record.compression.is_some()),
    })
}

fn whole_checksum(
    parts: &[&StoredPart],
    algorithm: Algorithm,
    kind: ChecksumKind,
) -> Option<Checksum> {
    let of_part =
        |part: &&StoredPart| Some((part.record.checksum(algorithm)?.value.clone(), part.size()));
    let values: Vec<_> = parts.iter().map(of_part).collect::<Option<_>>()?;
    let values: Vec<_> = values
        .iter()
        .map(|(value, size)| (value.as_slice(), *size))
        .collect();
    checksum::of_parts(algorithm, kind, &values)
}

fn check_claims(
    computed: Option<&Checksum>,
    (algorithm, kind): (Algorithm, ChecksumKind),
    claims: &WholeClaims,
) -> Result<(), CompleteError> {
    if claims.kind.is_some_and(|claimed| claimed != kind) {
        return Err(CompleteError::KindDiffers(kind.name()));
    }
    let Some((claimed_algorithm, claimed)) = &claims.checksum else {
        return Ok(());
    };
    let differs = CompleteError::Differs(claimed_algorithm.name());
    if *claimed_algorithm != algorithm {
        return Err(CompleteError::OtherAlgorithm {
            claimed: claimed_algorithm.name(),
            known: algorithm.name(),
        });
    }
    let computed = computed.ok_or(differs.clone())?;
    // Some SDKs send a composite value without its `-N`.
    if *claimed == computed.text() || *claimed == BASE64.encode(&computed.value) {
        Ok(())
    } else {
        Err(differs)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use md5::{Digest, Md5};

    use super::*;
    use crate::object::etag::hex;

    const CRC64: (Algorithm, ChecksumKind) = (Algorithm::Crc64Nvme, ChecksumKind::FullObject);

    fn stored(number: u32, size: u64, fill: u8) -> StoredPart {
        let bytes = vec![fill; size as usize];
        let checksums = Algorithm::ALL
            .map(|a| Checksum::full(a, a.of(&bytes)))
            .to_vec();
        StoredPart {
            number,
            etag: hex(&Md5::digest(&bytes)),
            stored: size,
            record: PartRecord {
                checksums,
                salt: None,
                compression: None,
            },
        }
    }

    fn listed(part: &StoredPart) -> ListedPart {
        ListedPart {
            number: part.number,
            etag: format!("\"{}\"", part.etag),
            checksum: None,
        }
    }

    fn three() -> Vec<StoredPart> {
        vec![
            stored(1, MIN_PART, 1),
            stored(5, MIN_PART + 1, 2),
            stored(9, 3, 3),
        ]
    }

    #[test]
    fn completed_object_is_the_concatenation_of_its_parts() {
        let parts = three();
        let list: Vec<_> = parts.iter().map(listed).collect();
        let plan = complete(&list, &parts, CRC64, &WholeClaims::default()).unwrap();
        let bytes = [
            vec![1; MIN_PART as usize],
            vec![2; MIN_PART as usize + 1],
            vec![3; 3],
        ]
        .concat();
        assert_eq!(plan.size, bytes.len() as u64);
        assert_eq!(
            plan.checksum.unwrap().value,
            Algorithm::Crc64Nvme.of(&bytes)
        );
        assert!(plan.etag.ends_with("-3"));
        assert_eq!(plan.numbers, [1, 5, 9]);
    }

    #[test]
    fn parts_may_be_left_out() {
        let parts = three();
        let plan = complete(&[listed(&parts[2])], &parts, CRC64, &WholeClaims::default()).unwrap();
        assert_eq!((plan.size, plan.numbers), (3, vec![9]));
    }

    #[test]
    fn invalid_part_list_is_rejected_with_the_s3_error() {
        let parts = three();
        let list: Vec<_> = parts.iter().map(listed).collect();
        let go = |list: &[ListedPart]| {
            complete(list, &parts, CRC64, &WholeClaims::default()).unwrap_err()
        };
        assert_eq!(go(&[]), CompleteError::NoParts);
        assert_eq!(
            go(&[list[1].clone(), list[0].clone()]),
            CompleteError::Order
        );
        assert_eq!(
            go(&[list[0].clone(), list[0].clone()]),
            CompleteError::Order
        );
        let other = ListedPart {
            etag: "0".repeat(32),
            ..list[1].clone()
        };
        assert_eq!(
            go(&[list[0].clone(), other]),
            CompleteError::InvalidPart { number: 5 }
        );
        let missing = ListedPart {
            number: 6,
            ..list[1].clone()
        };
        assert_eq!(
            go(&[list[0].clone(), missing]),
            CompleteError::InvalidPart { number: 6 }
        );
        for number in [0, 10_001] {
            assert_eq!(
                go(&[ListedPart {
                    number,
                    ..list[0].clone()
                }]),
                CompleteError::PartNumber
            );
        }
        let checksum = Some((Algorithm::Crc32, "AAAAAA==".to_owned()));
        let wrong = ListedPart {
            checksum,
            ..list[0].clone()
        };
        assert_eq!(go(&[wrong]), CompleteError::InvalidPart { number: 1 });
    }

    #[test]
    fn only_the_last_part_may_be_small() {
        let parts = vec![stored(1, MIN_PART - 1, 1), stored(2, MIN_PART, 2)];
        let list: Vec<_> = parts.iter().map(listed).collect();
        let small = complete(&list, &parts, CRC64, &WholeClaims::default()).unwrap_err();
        let expected = CompleteError::TooSmall {
            number: 1,
            size: MIN_PART - 1,
            etag: parts[0].etag.clone(),
        };
        assert_eq!(small, expected);
        let empty = vec![stored(1, 0, 0)];
        assert!(complete(&[listed(&empty[0])], &empty, CRC64, &WholeClaims::default()).is_ok());
    }

    #[test]
    fn claims_about_the_whole_object_are_verified() {
        let parts = three();
        let list: Vec<_> = parts.iter().map(listed).collect();
        let good = complete(&list, &parts, CRC64, &WholeClaims::default()).unwrap();
        let text = good.checksum.clone().unwrap().text();
        let go = |how, claims: WholeClaims| complete(&list, &parts, how, &claims);
        let claim = |algorithm, text: &str| WholeClaims {
            checksum: Some((algorithm, text.to_owned())),
            ..Default::default()
        };
        assert!(go(CRC64, claim(Algorithm::Crc64Nvme, &text)).is_ok());
        assert_eq!(
            go(CRC64, claim(Algorithm::Crc64Nvme, "AAAAAAAAAAA=")),
            Err(CompleteError::Differs("CRC64NVME"))
        );
        assert_eq!(
            go(CRC64, claim(Algorithm::Crc32, "AAAAAA==")),
            Err(CompleteError::OtherAlgorithm {
                claimed: "CRC32",
                known: "CRC64NVME"
            })
        );
        let kind = WholeClaims {
            kind: Some(ChecksumKind::Composite),
            ..Default::default()
        };
        assert_eq!(
            go(CRC64, kind),
            Err(CompleteError::KindDiffers("FULL_OBJECT"))
        );
        let size = WholeClaims {
            size: Some(1),
            ..Default::default()
        };
        assert_eq!(go(CRC64, size), Err(CompleteError::SizeDiffers(good.size)));
        let composite = (Algorithm::Sha256, ChecksumKind::Composite);
        let text = go(composite, WholeClaims::default())
            .unwrap()
            .checksum
            .unwrap()
            .text();
        assert!(text.ends_with("-3"));
        assert!(go(composite, claim(Algorithm::Sha256, &text)).is_ok());
        assert!(
            go(
                composite,
                claim(Algorithm::Sha256, text.trim_end_matches("-3"))
            )
            .is_ok()
        );
    }
}
