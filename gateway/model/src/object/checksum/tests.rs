#![allow(clippy::unwrap_used)]
use md5::{Digest, Md5};
use proptest::prelude::*;
use sha2::Sha256;

use super::*;

fn claims(
    header: &[(Algorithm, &str)],
    md5: Option<&str>,
    trailer: Option<&str>,
) -> Result<Claims, ChecksumError> {
    Claims::parse(md5, header.iter().copied(), trailer)
}

fn hash(claims: Claims, body: &[u8], trailer: &[(&str, &str)]) -> Result<Digests, ChecksumError> {
    let mut hasher = Hasher::new(claims.clone(), Algorithm::Crc64Nvme, None);
    let mut md5 = md5_many::Md5State::new();
    for piece in body.chunks(7) {
        md5.update(piece);
        hasher.update_but_md5(piece);
    }
    hasher.set_md5(md5);
    let trailer: Vec<_> = trailer
        .iter()
        .map(|(n, v)| ((*n).to_owned(), (*v).to_owned()))
        .collect();
    let streamed = hasher.finish(&trailer);
    assert_eq!(
        claims.verify(body, &trailer).err(),
        streamed.as_ref().err().cloned()
    );
    streamed
}

/// The CRC catalog's check values ("123456789") and the published test vectors of the hashes.
#[test]
fn algorithms_match_their_published_test_vectors() {
    let check = b"123456789";
    for (algorithm, text) in [
        (
            Algorithm::Sha512,
            "2eZ2LdHI6vbWGzxhkvxAjU1tXxF20MKRabwk5xw/J0rSf81YEbMT1oH35V7ALXPUmclUVba1u1A6z1dPuo/+hQ==",
        ),
        (Algorithm::Md5, "JfnnlDI7RTiF9RgfG2JNCw=="),
        (Algorithm::XxHash64, "jLhB20DmroM="),
        (Algorithm::XxHash3, "ctyxi2ehff8="),
        (Algorithm::XxHash128, "MxGUd+3l3NXpcWQnaB1YYA=="),
    ] {
        let sum = Checksum::full(algorithm, algorithm.of(check));
        assert_eq!(sum.text(), text, "{algorithm:?}");
    }
    assert_eq!(Algorithm::Crc32.of(check), 0xcbf4_3926_u32.to_be_bytes());
    assert_eq!(Algorithm::Crc32c.of(check), 0xe306_9283_u32.to_be_bytes());
    assert_eq!(
        Algorithm::Crc64Nvme.of(check),
        0xae8b_1486_0a79_9888_u64.to_be_bytes()
    );
    assert_eq!(
        Checksum::full(Algorithm::Sha1, Algorithm::Sha1.of(b"")).text(),
        "2jmj7l5rSw0yVb/vlWAYkK/YBwk="
    );
    assert_eq!(
        Checksum::full(Algorithm::Sha256, Algorithm::Sha256.of(b"")).text(),
        "47DEQpj8HBSa+/TImW+5JCeuQeRkm5NMpJWZG3hSuFU="
    );
}

#[test]
fn correct_header_checksum_is_kept_with_the_object() {
    for algorithm in Algorithm::ALL {
        let text = Checksum::full(algorithm, algorithm.of(b"hello world")).text();
        let digests = hash(
            claims(&[(algorithm, &text)], None, None).unwrap(),
            b"hello world",
            &[],
        )
        .unwrap();
        assert_eq!(
            (digests.checksum.algorithm, digests.checksum.text()),
            (algorithm, text)
        );
        assert_eq!(digests.len, 11);
    }
}

#[test]
fn incorrect_checksum_is_rejected() {
    for algorithm in Algorithm::ALL {
        let text = Checksum::full(algorithm, algorithm.of(b"hello")).text();
        let in_header = hash(
            claims(&[(algorithm, &text)], None, None).unwrap(),
            b"hellO",
            &[],
        );
        assert_eq!(in_header, Err(ChecksumError::Differs(algorithm.name())));
        let declared = claims(&[], None, Some(algorithm.header())).unwrap();
        let in_trailer = hash(declared, b"hellO", &[(algorithm.header(), &text)]);
        assert_eq!(in_trailer, Err(ChecksumError::Differs(algorithm.name())));
    }
    let md5 = BASE64.encode(Md5::digest(b"hello"));
    assert_eq!(
        hash(claims(&[], Some(&md5), None).unwrap(), b"hellO", &[]),
        Err(ChecksumError::Md5Differs)
    );
    let signed = Claims {
        payload: Some(Sha256::digest(b"hello").into()),
        ..Claims::default()
    };
    assert_eq!(
        hash(signed.clone(), b"hellO", &[]),
        Err(ChecksumError::PayloadDiffers)
    );
    assert!(hash(signed, b"hello", &[]).is_ok());
}

#[test]
fn signed_body_keeps_the_checksums_that_were_asked_for() {
    let body: Vec<u8> = (0..=250).cycle().take(40_000).collect();
    let sum = |algorithm| Checksum::full(algorithm, Algorithm::of(algorithm, &body));
    let (crc32, sha256) = (Algorithm::Crc32, Algorithm::Sha256);
    for (main, extra) in [(crc32, sha256), (sha256, crc32)] {
        let claims = Claims {
            payload: Some(Sha256::digest(&body).into()),
            checksum: Some((main, main.of(&body))),
            ..Claims::default()
        };
        let mut hasher = Hasher::new(claims, Algorithm::Crc64Nvme, Some(extra));
        hasher.update_but_md5(&body);
        let md5 = Md5::digest(&body).into();
        let digests = hasher.finish_with_md5(md5, &[]).unwrap();
        assert_eq!(digests.checksum, sum(main));
        assert_eq!(digests.extra, Some(sum(extra)));
    }
}

#[test]
fn trailer_must_be_sent_exactly_when_declared() {
    let declared = claims(&[], None, Some("x-amz-checksum-crc32")).unwrap();
    assert_eq!(
        hash(declared.clone(), b"x", &[]),
        Err(ChecksumError::TrailerMissing("x-amz-checksum-crc32"))
    );
    assert_eq!(
        hash(declared, b"x", &[("x-amz-checksum-sha1", "x")]),
        Err(ChecksumError::BadTrailer)
    );
    assert_eq!(
        hash(
            Claims::default(),
            b"x",
            &[("x-amz-checksum-crc32", "jNpAkg==")]
        ),
        Err(ChecksumError::BadTrailer)
    );
    assert_eq!(
        claims(&[], None, Some("x-amz-meta-a")),
        Err(ChecksumError::UnknownTrailer)
    );
    assert_eq!(
        claims(&[], None, Some("x-amz-checksum-crc16")),
        Err(ChecksumError::UnknownTrailer)
    );
}

#[test]
fn malformed_checksums_are_rejected() {
    for bad in [
        "",
        "AAAA",
        "AAAAAA=",
        "AAAAAAA=",
        "!!!!!!==",
        "AAAAAAAAAAA=",
    ] {
        assert!(
            claims(&[(Algorithm::Crc32, bad)], None, None).is_err(),
            "{bad}"
        );
    }
    for bad in ["", "1234", "not base64", "AAAAAAAAAAAAAAAAAAAAAAAA"] {
        assert_eq!(
            claims(&[], Some(bad), None),
            Err(ChecksumError::BadMd5Text),
            "{bad}"
        );
    }
    let two = [
        (Algorithm::Crc32, "AAAAAA=="),
        (Algorithm::Crc32c, "AAAAAA=="),
    ];
    assert_eq!(claims(&two, None, None), Err(ChecksumError::Several));
    assert_eq!(
        claims(&two[..1], None, Some("x-amz-checksum-crc32")),
        Err(ChecksumError::Several)
    );
}

#[test]
fn crc64nvme_is_computed_by_default() {
    let digests = hash(Claims::default(), b"hello", &[]).unwrap();
    assert_eq!(
        digests.checksum,
        Checksum::full(Algorithm::Crc64Nvme, Algorithm::Crc64Nvme.of(b"hello"))
    );
    assert_eq!(digests.md5, <[u8; 16]>::from(Md5::digest(b"hello")));
}

#[test]
fn algorithm_and_type_pairs_that_s3_lacks_are_rejected() {
    for algorithm in Algorithm::ALL {
        let is_crc = algorithm.name().starts_with("CRC");
        assert_eq!(
            algorithm.allows(ChecksumKind::FullObject),
            is_crc,
            "{algorithm:?}"
        );
        assert!(algorithm.allows(algorithm.default_kind()), "{algorithm:?}");
    }
    let value = vec![0; 32];
    assert_eq!(
        of_parts(Algorithm::Sha256, ChecksumKind::FullObject, &[(&value, 1)]),
        None
    );
    assert_eq!(
        of_parts(
            Algorithm::Crc64Nvme,
            ChecksumKind::Composite,
            &[(&value[..8], 1)]
        ),
        None
    );
    assert_eq!(
        of_parts(
            Algorithm::Crc32,
            ChecksumKind::FullObject,
            &[(&value[..8], 1)]
        ),
        None
    );
    assert_eq!(
        of_parts(Algorithm::Crc32, ChecksumKind::FullObject, &[]),
        None
    );
}

proptest! {
    /// The CRC of a multipart object is the CRC of its bytes, regardless of how they were split.
    #[test]
    fn full_object_checksum_does_not_depend_on_the_parts(
        parts in proptest::collection::vec(proptest::collection::vec(any::<u8>(), 0..300), 1..6)
    ) {
        for algorithm in [Algorithm::Crc32, Algorithm::Crc32c, Algorithm::Crc64Nvme] {
            let values: Vec<_> = parts.iter().map(|part| (algorithm.of(part), part.len() as u64)).collect();
            let refs: Vec<_> = values.iter().map(|(value, len)| (value.as_slice(), *len)).collect();
            let whole = of_parts(algorithm, ChecksumKind::FullObject, &refs).unwrap();
            prop_assert_eq!(whole.value, algorithm.of(&parts.concat()));
        }
    }

    /// A composite checksum is the checksum of the checksums.
    #[test]
    fn composite_checksum_is_the_checksum_of_the_checksums(
        parts in proptest::collection::vec(proptest::collection::vec(any::<u8>(), 0..50), 1..6)
    ) {
        for algorithm in Algorithm::ALL.into_iter().filter(|a| a.allows(ChecksumKind::Composite)) {
            let values: Vec<_> = parts.iter().map(|part| (algorithm.of(part), part.len() as u64)).collect();
            let refs: Vec<_> = values.iter().map(|(value, len)| (value.as_slice(), *len)).collect();
            let whole = of_parts(algorithm, ChecksumKind::Composite, &refs).unwrap();
            let joined: Vec<u8> = values.iter().flat_map(|(value, _)| value.clone()).collect();
            let suffix = format!("-{}", parts.len());
            prop_assert!(whole.text().ends_with(&suffix));
            prop_assert_eq!(whole.value, algorithm.of(&joined));
        }
    }
}
