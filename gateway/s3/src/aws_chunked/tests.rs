#![allow(clippy::unwrap_used)]
use http::{HeaderMap, HeaderValue, Method, Uri};
use minikv_model::auth::signature_v4::{STREAMING_SIGNED, Signer, SigningKey, SigningScope};
use proptest::prelude::*;
use sha2::{Digest, Sha256};

use super::*;

type Decoded = Result<(Vec<u8>, Vec<(String, String)>), PayloadError>;

fn decode(mut decoder: Decoder, wire: &[u8], step: usize) -> Decoded {
    let mut out = Vec::new();
    for piece in wire.chunks(step.max(1)) {
        let mut piece = Bytes::copy_from_slice(piece);
        while let Some(data) = decoder.next(&mut piece)? {
            assert!(!data.is_empty());
            out.extend_from_slice(&data);
        }
    }
    Ok((out, decoder.finish()?))
}

fn unsigned(wire: &[u8], declared: u64) -> Decoded {
    let whole = decode(Decoder::new(None, true, declared), wire, wire.len());
    let bytewise = decode(Decoder::new(None, true, declared), wire, 1);
    assert_eq!(
        format!("{whole:?}"),
        format!("{bytewise:?}"),
        "the result must not depend on how the input is split"
    );
    whole
}

fn signer() -> ChunkSigner {
    let mut headers = HeaderMap::new();
    headers.insert("host", HeaderValue::from_static("h"));
    let signer = Signer {
        access_key: "AK",
        secret_key: "SK",
        region: "us-east-1",
        service: "s3",
    };
    signer
        .sign_chunked(
            &Method::PUT,
            &Uri::from_static("/b/k"),
            &mut headers,
            STREAMING_SIGNED,
            1_800_000_000,
        )
        .unwrap()
}

fn signed_wire(chunks: &[&[u8]], trailer: Option<&str>) -> Vec<u8> {
    let mut signer = signer();
    let mut wire = Vec::new();
    for chunk in chunks.iter().chain([&b"".as_slice()]) {
        let signature = signer
            .chunk(&Sha256::digest(chunk).into())
            .as_str()
            .to_owned();
        wire.extend_from_slice(
            format!("{:x};chunk-signature={signature}\r\n", chunk.len()).as_bytes(),
        );
        wire.extend_from_slice(chunk);
        if !chunk.is_empty() {
            wire.extend_from_slice(b"\r\n");
        }
    }
    if let Some(trailer) = trailer {
        let signature = signer
            .trailer(format!("{trailer}\n").as_bytes())
            .as_str()
            .to_owned();
        wire.extend_from_slice(
            format!("{trailer}\r\nx-amz-trailer-signature:{signature}\r\n").as_bytes(),
        );
    }
    wire.extend_from_slice(b"\r\n");
    wire
}

fn signed(wire: &[u8], trailer: bool, declared: u64, step: usize) -> Decoded {
    decode(
        Decoder::new(Some(Box::new(signer())), trailer, declared),
        wire,
        step,
    )
}

#[test]
fn unsigned_chunks_with_a_trailer_are_decoded() {
    let wire = b"3\r\nabc\r\n2\r\nde\r\n0\r\nx-amz-checksum-crc32:hTzgsQ==\r\n\r\n";
    let (body, trailer) = unsigned(wire, 5).unwrap();
    assert_eq!((body.as_slice(), trailer.len()), (b"abcde".as_slice(), 1));
    assert_eq!(
        trailer[0],
        ("x-amz-checksum-crc32".to_owned(), "hTzgsQ==".to_owned())
    );
    assert_eq!(
        unsigned(b"0\r\nx-amz-checksum-crc32:AAAAAA==\r\n\r\n", 0)
            .unwrap()
            .0,
        b""
    );
}

#[test]
fn signed_chunks_round_trip() {
    let wire = signed_wire(&[b"hello ", b"world"], None);
    assert_eq!(
        signed(&wire, false, 11, wire.len()).unwrap().0,
        b"hello world"
    );
    let wire = signed_wire(&[b"x"], Some("x-amz-checksum-crc32:jNpAkg=="));
    assert_eq!(signed(&wire, true, 1, 3).unwrap().1.len(), 1);
}

/// minio-go puts an empty line between the trailer and its signature, and ends the trailer with a bare LF.
#[test]
fn minio_go_trailer_is_decoded() {
    let mut signer = signer();
    let last = signer
        .chunk(&Sha256::digest(b"").into())
        .as_str()
        .to_owned();
    let trailer = "x-amz-checksum-crc32c:AAAAAA==\n";
    let signature = signer.trailer(trailer.as_bytes()).as_str().to_owned();
    let wire = format!(
        "0;chunk-signature={last}\r\n{trailer}\r\nx-amz-trailer-signature:{signature}\r\n\r\n"
    );
    assert_eq!(signed(wire.as_bytes(), true, 0, 7).unwrap().1.len(), 1);
}

/// Covers off-by-one lengths, a missing final chunk, trailing bytes and malformed numbers.
#[test]
fn wrong_lengths_are_rejected() {
    let good = b"3\r\nabc\r\n0\r\n\r\n";
    assert!(unsigned(good, 3).is_ok());
    for declared in [2, 4, 0, u64::MAX] {
        assert!(
            matches!(unsigned(good, declared), Err(PayloadError::Incomplete)),
            "{declared}"
        );
    }
    for bad in [
        &b"3\r\nabc\r\n"[..],
        b"3\r\nabc",
        b"3\r\nab",
        b"",
        b"3\r\nabcd\r\n0\r\n\r\n",
        b"3\r\nab\r\n0\r\n\r\n",
        b"3\nabc\r\n0\r\n\r\n",
        b"3\r\nabc\n0\r\n\r\n",
        b"+3\r\nabc\r\n0\r\n\r\n",
        b" 3\r\nabc\r\n0\r\n\r\n",
        b"3 \r\nabc\r\n0\r\n\r\n",
        b"0x3\r\nabc\r\n0\r\n\r\n",
        b"-3\r\nabc\r\n0\r\n\r\n",
        b"\r\n3\r\nabc\r\n0\r\n\r\n",
        b"3;x=y\r\nabc\r\n0\r\n\r\n",
        b"8000000000000000\r\nabc\r\n0\r\n\r\n",
        b"ffffffffffffffff\r\nabc\r\n0\r\n\r\n",
        b"10000000000000003\r\nabc\r\n0\r\n\r\n",
        b"3\r\nabc\r\n0\r\nno colon\r\n\r\n",
        b"3\r\nabc\r\n0\r\n\r\n3\r\nabc\r\n",
    ] {
        assert!(
            unsigned(bad, 3).is_err(),
            "{:?}",
            String::from_utf8_lossy(bad)
        );
    }
}

#[test]
fn bytes_after_the_last_chunk_are_rejected() {
    let mut wire = signed_wire(&[b"abc"], None);
    wire.extend_from_slice(b"more");
    assert!(signed(&wire, false, 3, 1).is_err());
}

#[test]
fn one_byte_chunks_are_decoded() {
    let mut wire: Vec<u8> = b"1\r\nx\r\n".repeat(1_000);
    wire.extend_from_slice(b"0\r\n\r\n");
    assert_eq!(unsigned(&wire, 1_000).unwrap().0, vec![b'x'; 1_000]);
}

/// A 4 GiB chunk is streamed. At most one line is buffered.
#[test]
fn huge_chunk_is_not_buffered() {
    let mut decoder = Decoder::new(None, true, 1 << 32);
    let mut head = Bytes::from_static(b"100000000\r\n");
    assert!(decoder.next(&mut head).unwrap().is_none());
    let mut piece = Bytes::from(vec![0; 1 << 20]);
    assert_eq!(decoder.next(&mut piece).unwrap().unwrap().len(), 1 << 20);
    assert!(decoder.line.capacity() < MAX_LINE);
}

#[test]
fn oversized_lines_and_trailers_are_rejected() {
    assert!(unsigned(&[b'0'; MAX_LINE + 1], 3).is_err());
    let mut wire = b"0\r\n".to_vec();
    wire.extend(b"a:b\r\n".repeat(MAX_TRAILER / 4));
    assert!(matches!(unsigned(&wire, 0), Err(PayloadError::Trailer)));
}

#[test]
fn chunks_signed_with_another_days_key_are_rejected() {
    let scope = SigningScope {
        date: "20200101".into(),
        region: "us-east-1".into(),
        service: "s3".into(),
    };
    let key = SigningKey::derive("SK", &scope);
    let seed = key.sign_request("20200101T000000Z", &scope, &[0; 32]);
    let other = ChunkSigner::new(key, "20200101T000000Z", &scope, seed);
    let wire = signed_wire(&[b"abc"], None);
    let refused = decode(Decoder::new(Some(Box::new(other)), false, 3), &wire, 5);
    assert!(matches!(refused, Err(PayloadError::ChunkSignature)));
}

proptest! {
    /// The output equals the input for any data, any chunk sizes and any split of the stream.
    #[test]
    fn framing_is_transparent(
        chunks in proptest::collection::vec(proptest::collection::vec(any::<u8>(), 1..200), 0..6),
        step in 1_usize..300,
    ) {
        let parts: Vec<&[u8]> = chunks.iter().map(Vec::as_slice).collect();
        let wire = signed_wire(&parts, None);
        let body = chunks.concat();
        prop_assert_eq!(signed(&wire, false, body.len() as u64, step).unwrap().0, body);
    }

    /// A flipped bit is detected anywhere in a signed body: data, sizes, signatures or framing.
    #[test]
    fn any_flipped_bit_is_detected(at in any::<prop::sample::Index>(), bit in 0_u8..8) {
        let mut wire = signed_wire(&[b"hello ", b"world"], Some("x-amz-checksum-crc32:jNpAkg=="));
        let good = signed(&wire, true, 11, wire.len()).unwrap();
        let at = at.index(wire.len());
        wire[at] ^= 1 << bit;
        if let Ok(changed) = signed(&wire, true, 11, wire.len()) {
            // Only the case of a trailer name and a trailer's line ending can change without
            // changing the meaning.
            prop_assert_eq!(changed, good);
        }
    }

    #[test]
    fn arbitrary_input_never_panics(wire in proptest::collection::vec(any::<u8>(), 0..300), declared in any::<u64>()) {
        let _ = decode(Decoder::new(None, true, declared), &wire, 16);
        let _ = decode(Decoder::new(Some(Box::new(signer())), false, declared), &wire, 16);
    }
}
