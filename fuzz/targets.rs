//! The fuzz targets: one function for each parser of untrusted input.
//!
//! Two drivers call them: `main.rs` (libFuzzer, coverage-guided, started by `run.sh`), and
//! `gateway/tests/fuzz` on stable, which replays every file in `corpus/NAME` and then mutates it
//! for a while from a seed. They can therefore use only dependencies that both drivers have.
//!
//! Always true: a target accepts any bytes and terminates. A panic is a bug in the parser or a
//! violation of a property asserted here: values round-trip, a decoder's output does not depend on
//! how its input is split, and no output is larger than declared.
//!
//! Elsewhere: the node log and messages between nodes (`node_targets`), backups and standbys
//! (`backup_targets`), watches, imports and other features (`feature_targets`).

#[path = "backup_targets.rs"]
mod backup_targets;
#[path = "feature_targets.rs"]
mod feature_targets;
#[path = "node_targets.rs"]
mod node_targets;

use bytes::Bytes;
use futures::FutureExt;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Uri};
use minikv_base::ids::{UploadId, VersionId};
use minikv_model::auth::access_key::KeyStore;
use minikv_model::auth::action::Action;
use minikv_model::auth::authenticate::authenticate;
use minikv_model::auth::authenticate::{ExpectedScope, RequestHead, authenticate_form};
use minikv_model::auth::body_key::BodyKey;
use minikv_model::auth::policy::{
    self as access, NoConditionValues, PolicyCaller, PolicyKind, PolicyQuery, PolicyVerdict,
    Resource,
};
use minikv_model::auth::post_policy::PostPolicy;
use minikv_model::auth::principal::Principal;
use minikv_model::auth::signature_v2::{self, V2RequestTarget as Signed};
use minikv_model::auth::signature_v4::{
    ChunkSigner, Signer, SigningKey, SigningScope, UNSIGNED_PAYLOAD,
};
use minikv_model::auth::{canonical, claim};
use minikv_model::object::bucket_settings::{BucketSettings, ObjectSettings};
use minikv_model::object::checksum::{Algorithm, Claims};
use minikv_model::object::compression::{BLOCK, Codec, CompressedStretch, Tables};
use minikv_model::object::conditions::{EtagList, ReadConditions};
use minikv_model::object::copy_plan::source_range;
use minikv_model::object::cors::{self, CorsRule};
use minikv_model::object::get_plan::RequestedRange;
use minikv_model::object::import::ImportRequest;
use minikv_model::object::record::{ListedRecord, ObjectRecord, PartRecord, UploadRecord};
use minikv_model::object::tags::{Tagged, Tags};
use minikv_model::object::token::{ListingScope, TokenKey};
use minikv_model::object::{attributes, dates, metadata};
use minikv_s3::aws_chunked::Decoder;
use minikv_s3::copy_source::SourceName;
use minikv_s3::form_body::{MultipartForm, boundary};
use minikv_s3::host::Hosts;
use minikv_s3::minio_admin::encrypted_body::{Sealed, seal};
use minikv_s3::request_body::{Leftover, client_body};
use minikv_s3::{header_rules, inputs, request_xml};
use minikv_service::ops::VersionName;
use minikv_service::outbound::xml::{Element, escaped, url_decoded};
use minikv_service::store::payload::PayloadSource;
use s3s::dto;
use s3s::xml::{Deserialize, Deserializer, Serialize, Serializer};

/// A target: its name, which is also its corpus, and its function.
pub type Target = (&'static str, fn(&[u8]));

/// The targets of all files.
pub fn all() -> Vec<Target> {
    [
        TARGETS,
        backup_targets::TARGETS,
        feature_targets::TARGETS,
        node_targets::TARGETS,
    ]
    .concat()
}

const TARGETS: &[Target] = &[
    ("access_policy", access_policy),
    ("answers", answers),
    ("aws_chunked", aws_chunked),
    ("backup_encryption", backup_encryption),
    ("checksums", checksums),
    ("compressed", compressed),
    ("conditions", conditions),
    ("copy_source", copy_source),
    ("cors", cors_rules),
    ("drive_label", drive_label),
    ("form", form),
    ("form_signature", form_signature),
    ("fragment_name", fragment_name),
    ("fragment_trailer", fragment_trailer),
    ("import_header", import_header),
    ("inputs", empty_and_repeated),
    ("metadata", user_metadata),
    ("minio_body", minio_body),
    ("mirror_label", mirror_label),
    ("policy", policy),
    ("range", range),
    ("records", records),
    ("rows", rows),
    ("sigv2", sigv2),
    ("sigv4_header", sigv4_header),
    ("sigv4_query", sigv4_query),
    ("tags", tags),
    ("tokens", tokens),
    ("xml", xml),
];

fn text(data: &[u8]) -> &str {
    std::str::from_utf8(data).unwrap_or_default()
}

/// Splits off the first byte as a selector.
fn choice(data: &[u8]) -> (u8, &[u8]) {
    data.split_first()
        .map_or((0, data), |(first, rest)| (*first, rest))
}

fn scope() -> SigningScope {
    SigningScope {
        date: "20200101".into(),
        region: "us-east-1".into(),
        service: "s3".into(),
    }
}

/// 2020-01-01T00:00:00Z.
const NOW: u64 = 1_577_836_800;
const SIGNER: Signer<'static> = Signer {
    access_key: "AK",
    secret_key: "SK",
    region: "us-east-1",
    service: "s3",
};
const EXPECTED: ExpectedScope<'static> = ExpectedScope {
    service: "s3",
    region: Some("us-east-1"),
};

fn keys() -> KeyStore {
    let keys = KeyStore::new();
    keys.put("AK", "SK", Principal::root("AK"));
    keys
}

/// Parses `name: value` lines as headers, skipping invalid ones.
fn headers(lines: &str) -> HeaderMap {
    let mut headers = HeaderMap::new();
    for line in lines.lines() {
        let (name, value) = line.split_once(':').unwrap_or(("authorization", line));
        if let (Ok(name), Ok(value)) = (
            HeaderName::try_from(name.trim()),
            HeaderValue::try_from(value.trim()),
        ) {
            headers.append(name, value);
        }
    }
    headers
}

/// A request with these headers.
fn head(headers: &HeaderMap) -> RequestHead<'_> {
    RequestHead {
        method: &Method::GET,
        path: "/b/k",
        query: &[],
        headers,
    }
}

/// A request signed in its headers: forged signatures are rejected and valid ones accepted.
pub fn sigv4_header(data: &[u8]) {
    let mut headers = headers(text(data));
    let _ = header_rules::check(&headers);
    let _ = header_rules::check_supported(&headers);
    if let Ok(Some(read)) = claim::read(&headers, &[]) {
        let again = format!(
            "AWS4-HMAC-SHA256 Credential={}/{}, SignedHeaders={}, Signature={}",
            read.access_key,
            read.scope.text(),
            read.signed_headers,
            read.signature
        );
        let mut said = headers.clone();
        said.insert("authorization", HeaderValue::try_from(again).unwrap());
        assert_eq!(claim::read(&said, &[]).unwrap(), Some(read));
    }
    assert!(authenticate(head(&headers), &keys(), EXPECTED, NOW).is_err());
    // The same headers with a valid signature.
    for name in ["x-amz-security-token", "x-amz-date", "date"] {
        headers.remove(name);
    }
    headers.insert("host", HeaderValue::from_static("h"));
    let uri = Uri::from_static("/b/k");
    SIGNER
        .sign(&Method::GET, &uri, &mut headers, UNSIGNED_PAYLOAD, NOW)
        .unwrap();
    if headers.iter().all(|(_, value)| value.to_str().is_ok()) {
        let proof = authenticate(head(&headers), &keys(), EXPECTED, NOW);
        assert!(proof.is_ok(), "{:?}", proof.err());
        let changed = RequestHead {
            path: "/b/j",
            ..head(&headers)
        };
        assert!(authenticate(changed, &keys(), EXPECTED, NOW).is_err());
    }
}

/// Path and query, then headers, signed with Version 2 in the header and in the URL. Forged
/// signatures are rejected, and valid ones are accepted only for their own path.
pub fn sigv2(data: &[u8]) {
    let (target, lines) = text(data).split_once('\n').unwrap_or((text(data), ""));
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let mut headers = headers(lines);
    let check = |path: &str, query: &str, headers: &HeaderMap| {
        let pairs = canonical::query_pairs(query).unwrap_or_default();
        let head = RequestHead {
            path,
            query: &pairs,
            ..head(headers)
        };
        let bucket = None;
        signature_v2::authenticate(head, Signed { query, bucket }, &keys(), NOW)
    };
    assert!(check(path, query, &headers).is_err());
    // The same request with a valid signature.
    for name in [
        "authorization",
        "date",
        "x-amz-date",
        "x-amz-security-token",
        "x-amz-content-sha256",
    ] {
        headers.remove(name);
    }
    let Ok(pairs) = canonical::query_pairs(query) else {
        return;
    };
    let own = |name: &str| {
        let name = name.to_ascii_lowercase();
        let signature = ["awsaccesskeyid", "signature", "expires"];
        let headers = ["content-type", "content-md5"];
        name.starts_with("x-amz-")
            || signature.contains(&name.as_str())
            || headers.contains(&name.as_str())
    };
    let Ok(resources) = signature_v2::resources(path, query, None) else {
        return;
    };
    if pairs.iter().any(|(name, _)| own(name)) {
        return;
    }
    let sign = |date: &str| {
        let text = signature_v2::text(&Method::GET, &headers, date, &resources[0]);
        signature_v2::V2Signature::of("SK", &text)
    };
    let date = dates::http_date(NOW);
    let authorization = format!("AWS AK:{}", sign(&date).as_str());
    let mut signed = headers.clone();
    signed.insert(
        "authorization",
        HeaderValue::try_from(authorization).unwrap(),
    );
    signed.insert("date", HeaderValue::try_from(date).unwrap());
    assert!(check(path, query, &signed).is_ok());
    assert!(check(&format!("{path}x"), query, &signed).is_err());
    let expires = (NOW + 60).to_string();
    let signature = canonical::encode(sign(&expires).as_str(), false);
    let url = format!("{query}&AWSAccessKeyId=AK&Signature={signature}&Expires={expires}");
    assert!(check(path, &url, &headers).is_ok());
    assert!(check(&format!("{path}x"), &url, &headers).is_err());
}

/// A query, then headers: normalizing empty and repeated values is idempotent.
pub fn empty_and_repeated(data: &[u8]) {
    let (query, lines) = text(data).split_once('\n').unwrap_or((text(data), ""));
    let mut headers = headers(lines);
    let _ = header_rules::check(&headers);
    header_rules::join(&mut headers);
    assert_eq!(headers.len(), headers.keys_len());
    let Ok(mut query) = canonical::query_pairs(query) else {
        return;
    };
    let mut form = query.clone();
    if inputs::settle(&mut headers, &mut query).is_ok() {
        let (once, same) = (headers.clone(), query.clone());
        inputs::settle(&mut headers, &mut query).unwrap();
        assert_eq!((headers, query), (once, same));
    }
    if inputs::settle_form(&mut form).is_ok() {
        let once = form.clone();
        inputs::settle_form(&mut form).unwrap();
        assert_eq!(form, once);
    }
}

/// A path and query, perhaps with a signature in it.
pub fn sigv4_query(data: &[u8]) {
    let (path, query) = text(data).split_once('?').unwrap_or((text(data), ""));
    if let Ok(once) = canonical::path(path) {
        assert_eq!(canonical::path(&once).unwrap(), once);
        assert_eq!(
            canonical::decode(&once, false),
            canonical::decode(path, false)
        );
    }
    let Ok(pairs) = canonical::query_pairs(query) else {
        return;
    };
    // `canonical::query` omits pairs with this name, which no pair has.
    let unused_name = "\0\0".repeat(1 + query.len());
    let once = canonical::query(&pairs, &unused_name);
    let mut again = canonical::query_pairs(&once).unwrap();
    assert_eq!(canonical::query(&again, &unused_name), once);
    let mut sorted = pairs.clone();
    sorted.sort();
    again.sort();
    if !once.is_empty() {
        assert_eq!(again, sorted);
    }
    let _ = Hosts::new(&["s3.test".to_owned()], false).bucket(path);
    let headers = headers("host: h");
    let _ = claim::read(&headers, &pairs);
    let head = RequestHead {
        query: &pairs,
        ..head(&headers)
    };
    assert!(authenticate(head, &keys(), EXPECTED, NOW).is_err());
    // A presigned URL is accepted, whatever its query is.
    let own = |name: &str| {
        name.to_ascii_lowercase().starts_with("x-amz-")
            || name == "Signature"
            || name == "AWSAccessKeyId"
    };
    let Ok(uri) = format!("/b/k?{query}").parse::<Uri>() else {
        return;
    };
    // A URI ends at a `#`.
    let Ok(pairs) = canonical::query_pairs(uri.query().unwrap_or("")) else {
        return;
    };
    if pairs.iter().any(|(name, _)| own(name)) {
        return;
    }
    let url = SIGNER
        .presign(&Method::GET, &uri, &headers, 60, NOW)
        .unwrap();
    let pairs = canonical::query_pairs(url.split_once('?').unwrap().1).unwrap();
    let head = RequestHead {
        query: &pairs,
        ..head
    };
    let proof = authenticate(head, &keys(), EXPECTED, NOW);
    assert!(proof.is_ok_and(|proof| proof.presigned));
    assert!(authenticate(head, &keys(), EXPECTED, NOW + 61).is_err());
}

/// The policy of a bucket or a user.
pub fn access_policy(data: &[u8]) {
    for kind in [PolicyKind::Bucket("photos"), PolicyKind::User] {
        let Ok(policy) = access::Policy::parse(data, kind) else {
            continue;
        };
        let again = access::Policy::parse(policy.text().as_bytes(), kind);
        assert_eq!(again.as_ref(), Ok(&policy));
        let ann = PolicyCaller::Somebody {
            account: "000000000007",
            user: Some("ann"),
            canonical_id: "ann",
        };
        let key = Resource::Object {
            bucket: "photos",
            key: "home/ann/\u{e4}.jpg",
        };
        let questions = [
            (Action::GetObject, key),
            (Action::ListBucket, Resource::Bucket("photos")),
            (Action::ManageUsers, Resource::Service),
        ];
        for (action, resource) in questions {
            let says = |who| {
                policy.says(&PolicyQuery {
                    who,
                    action,
                    resource,
                    facts: &NoConditionValues,
                })
            };
            let _ = says(ann);
            if kind != PolicyKind::User {
                let is_open = matches!(says(PolicyCaller::Nobody), PolicyVerdict::Allow(_));
                assert!(
                    !is_open || policy.is_public(),
                    "allows anonymous access but is not classified as public"
                );
                let is_silent = says(ann) == PolicyVerdict::Nothing;
                assert!(action != Action::ManageUsers || is_silent);
            }
        }
    }
}

/// The JSON of a form's policy and, after an empty line, the form's fields.
pub fn policy(data: &[u8]) {
    use base64::Engine;
    let base64 = base64::engine::general_purpose::STANDARD.encode(data);
    let _ = PostPolicy::read(text(data));
    let (json, lines) = text(data).split_once("\n\n").unwrap_or((text(data), ""));
    let fields: Vec<(String, String)> = lines
        .lines()
        .filter_map(|line| line.split_once(':'))
        .map(|(name, value)| (name.to_ascii_lowercase(), value.to_owned()))
        .collect();
    let _ = PostPolicy::read(&base64);
    let encoded = base64::engine::general_purpose::STANDARD.encode(json);
    let Ok(policy) = PostPolicy::read(&encoded) else {
        return;
    };
    assert!(
        policy.allow(&fields, u64::MAX).is_err(),
        "every policy expires"
    );
    let allowed = policy.allow(&fields, 0);
    assert_eq!(policy.allow(&fields, 0), allowed);
    if allowed.is_ok() {
        // An extra field without a condition must be rejected, unless it is an ignored one.
        let mut more = fields.clone();
        more.push(("x-ignore-more".to_owned(), "x".to_owned()));
        assert_eq!(policy.allow(&more, 0), allowed);
        more.push((
            "x-amz-meta-\u{1}nobody-names-this".to_owned(),
            "x".to_owned(),
        ));
        assert!(policy.allow(&more, 0).is_err());
    }
}

/// A form, whole and in pieces.
pub fn form(data: &[u8]) {
    let (step, data) = choice(data);
    let _ = boundary(text(data));
    let read = |step: usize| {
        let pieces: Vec<_> = data
            .chunks(step.max(1))
            .map(|piece| {
                Ok::<_, std::io::Error>(http_body::Frame::data(Bytes::copy_from_slice(piece)))
            })
            .collect();
        let body = http_body_util::StreamBody::new(futures::stream::iter(pieces));
        let body = client_body(body)?;
        let mut form = MultipartForm::new(body, "X", Leftover::default());
        // All bytes are available, so nothing waits.
        let fields = form.fields().now_or_never().unwrap().ok()?;
        let mut file = Vec::new();
        let poll = |form: &mut MultipartForm| {
            let next = std::future::poll_fn(|cx| form.poll_next(cx)).now_or_never();
            next.unwrap()
        };
        let ended = loop {
            match poll(&mut form) {
                None => break true,
                Some(Ok(piece)) => file.extend_from_slice(&piece),
                Some(Err(_)) => break false,
            }
        };
        assert!(file.len() <= data.len());
        Some((fields, ended.then_some(file)))
    };
    assert_eq!(read(data.len()), read(usize::from(step)));
}

/// Form fields, one per line: forged policy signatures are rejected, and valid ones of both
/// versions accepted.
pub fn form_signature(data: &[u8]) {
    let lines = text(data).lines().filter_map(|line| line.split_once(':'));
    let mut fields: Vec<(String, String)> = lines
        .map(|(name, value)| (name.to_ascii_lowercase(), value.to_owned()))
        .collect();
    let check = |fields: &[(String, String)], v2: bool| {
        let field = |wanted: &str| {
            let found = fields.iter().find(|(name, _)| name == wanted);
            found.map(|(_, value)| value.as_str())
        };
        authenticate_form(field, &keys(), EXPECTED, v2).is_ok()
    };
    assert!(!check(&fields, true));
    let of_signature = [
        "awsaccesskeyid",
        "signature",
        "x-amz-algorithm",
        "x-amz-credential",
        "x-amz-date",
        "x-amz-security-token",
        "x-amz-signature",
    ];
    fields.retain(|(name, _)| !of_signature.contains(&name.as_str()));
    let Some((_, policy)) = fields.iter().find(|(name, _)| name == "policy") else {
        return;
    };
    let policy = policy.clone();
    let signed = |more: &[(&str, &str)]| {
        let more = more
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        fields.iter().cloned().chain(more).collect::<Vec<_>>()
    };
    let signature = signature_v2::V2Signature::of("SK", policy.as_bytes());
    let v2 = signed(&[("awsaccesskeyid", "AK"), ("signature", signature.as_str())]);
    assert!(check(&v2, true) && !check(&v2, false));
    let signature = SigningKey::derive("SK", &scope()).sign_policy(&policy);
    let credential = format!("AK/{}", scope().text());
    let v4 = signed(&[
        ("x-amz-algorithm", "AWS4-HMAC-SHA256"),
        ("x-amz-credential", &credential),
        ("x-amz-date", "20200101T000000Z"),
        ("x-amz-signature", signature.as_str()),
    ]);
    assert!(check(&v4, true) && check(&v4, false));
    for mut changed in [v2, v4] {
        let policy = changed.iter_mut().find(|(name, _)| name == "policy");
        policy.unwrap().1.push('x');
        assert!(!check(&changed, true));
    }
}

/// Responses from another store, as parsed by the CLI.
pub fn answers(data: &[u8]) {
    if let Some(answer) = Element::parse(text(data)) {
        let _ = url_decoded(answer.text_of("Key"));
    }
    let again = Element::parse(&format!("<a>{}</a>", escaped(text(data))));
    assert_eq!(again.unwrap().text, text(data));
    assert_eq!(
        url_decoded(&canonical::encode(text(data), false)),
        text(data)
    );
}

fn chunk_signer() -> ChunkSigner {
    let key = SigningKey::derive("SK", &scope());
    let seed = key.sign_request("20200101T000000Z", &scope(), &[0; 32]);
    ChunkSigner::new(key, "20200101T000000Z", &scope(), seed)
}

/// aws-chunked: mode, declared length, size of the pieces, then the body.
pub fn aws_chunked(data: &[u8]) {
    let (mode, data) = choice(data);
    let (declared, data) = choice(data);
    let (step, data) = choice(data);
    let declared = u64::from(declared);
    let decode = |step: usize| {
        let signer = (mode & 1 == 1).then(|| Box::new(chunk_signer()));
        let mut decoder = Decoder::new(signer, mode & 2 == 2, declared);
        let mut out = Vec::new();
        for piece in data.chunks(step.max(1)) {
            let mut piece = Bytes::copy_from_slice(piece);
            while let Some(bytes) = decoder.next(&mut piece).ok()? {
                out.extend_from_slice(&bytes);
                assert!(out.len() as u64 <= declared, "no more than declared");
            }
        }
        let trailer = decoder.finish().ok()?;
        assert_eq!(out.len() as u64, declared);
        assert!(mode & 2 == 2 || trailer.is_empty());
        Some((out, trailer))
    };
    assert_eq!(decode(data.len()), decode(usize::from(step)));
}

/// Checksums as headers carry them.
pub fn checksums(data: &[u8]) {
    let mut lines = text(data).lines();
    let md5 = lines.next().filter(|line| !line.is_empty());
    let trailer = lines.next().filter(|line| !line.is_empty());
    let sums: Vec<_> = Algorithm::ALL.into_iter().zip(lines).collect();
    for (_, value) in &sums {
        let _ = Algorithm::ALL
            .map(|algorithm| Claims::parse(None, [(algorithm, *value)].into_iter(), None));
    }
    let claims = Claims::parse(md5, sums.into_iter(), trailer);
    if let Ok(claims) = claims {
        let (first, second) = (claims.verify(b"body", &[]), claims.verify(b"body", &[]));
        assert_eq!(first.is_ok(), second.is_ok());
    }
}

/// A damaged compressed object: codec, plain length, range, then tables and blocks. No output is longer than a block, and
/// all of it not longer than the range.
pub fn compressed(data: &[u8]) {
    let (codec, data) = choice(data);
    let Some((numbers, data)) = data.split_at_checked(12) else {
        return;
    };
    let number = |at: usize| {
        let four = [
            numbers[at],
            numbers[at + 1],
            numbers[at + 2],
            numbers[at + 3],
        ];
        u64::from(u32::from_le_bytes(four)) % (1 << 22)
    };
    let codec = match codec % 3 {
        0 => None,
        1 => Some(Codec::Lz4),
        _ => Some(Codec::Zstd),
    };
    let stretch = CompressedStretch {
        codec,
        plain: number(0),
        packed: data.len() as u64,
    };
    let range = number(4)..number(4) + number(8) + 1;
    let Some(mut tables) = Tables::new([stretch], &range) else {
        return;
    };
    let len = data.len() as u64;
    let slice = |from: u64, to: u64| &data[from.min(len) as usize..to.min(len) as usize];
    for (number, needed) in tables.needed() {
        if tables
            .learn(number, slice(needed.start, needed.end))
            .is_err()
        {
            return;
        }
    }
    let (needed, mut unpacker) = tables.unpacker();
    let mut out = 0;
    for bytes in slice(needed.start.min(needed.end), needed.end).chunks(999) {
        unpacker.push(bytes);
        loop {
            match unpacker.unpack_next() {
                Ok(Some(plain)) => {
                    assert!(plain.len() <= BLOCK);
                    out += plain.len() as u64;
                }
                Ok(None) => break,
                Err(_) => return,
            }
        }
    }
    assert!(out <= range.end - range.start);
}

fn read_document<T, F>(xml: &[u8], check: F) -> bool
where
    T: for<'x> Deserialize<'x> + Serialize + PartialEq + std::fmt::Debug,
    F: Fn(&T) -> bool,
{
    let read = |xml: &[u8]| {
        let mut reader = Deserializer::new(xml);
        let read = T::deserialize(&mut reader).ok()?;
        reader.expect_eof().ok()?;
        Some(read)
    };
    let Some(document) = read(xml) else {
        return false;
    };
    if check(&document) {
        let mut written = Vec::new();
        document
            .serialize(&mut Serializer::new(&mut written))
            .unwrap();
        let again = read(&written);
        assert_eq!(
            again.as_ref(),
            Some(&document),
            "{}",
            String::from_utf8_lossy(&written)
        );
    }
    true
}

/// XML request bodies, and the preprocessing before s3s parses them.
pub fn xml(data: &[u8]) {
    let (kind, data) = choice(data);
    let Ok(plain) = request_xml::plain(Bytes::copy_from_slice(data)) else {
        return;
    };
    // A second pass changes nothing, unless unquoted text looks like a CDATA section.
    assert!(plain.len() <= data.len() * 5 + 16);
    // Text that quick-xml normalizes or XML does not allow does not round-trip.
    let holds =
        |text: &str| !text.contains(|c: char| c < ' ' || c == '\u{fffe}' || c == '\u{ffff}');
    match kind % 6 {
        0 => read_document::<dto::Tagging, _>(&plain, |tagging| {
            tagging.tag_set.iter().all(|tag| {
                let text = |text: &Option<String>| text.as_deref().is_some_and(holds);
                text(&tag.key) && text(&tag.value)
            })
        }),
        1 => read_document::<dto::Delete, _>(&plain, |delete| {
            delete.objects.iter().all(|object| {
                holds(&object.key)
                    && object.version_id.as_deref().is_none_or(holds)
                    && object.e_tag.is_none()
                    && object.last_modified_time.is_none()
            })
        }),
        2 => read_document::<dto::VersioningConfiguration, _>(&plain, |versioning| {
            let status = versioning.status.as_ref().map(|status| status.as_str());
            let mfa = versioning.mfa_delete.as_ref().map(|mfa| mfa.as_str());
            status.is_none_or(holds) && mfa.is_none_or(holds)
        }),
        3 => read_document::<dto::CORSConfiguration, _>(&plain, |_| false),
        4 => read_document::<dto::ServerSideEncryptionConfiguration, _>(&plain, |_| false),
        _ => read_document::<dto::CompletedMultipartUpload, _>(&plain, |_| false),
    };
    let _ = read_document::<dto::WebsiteConfiguration, _>(&plain, |_| false);
    let _ = read_document::<dto::CreateBucketConfiguration, _>(&plain, |_| false);
}

/// `Range` and `x-amz-copy-source-range`, with the object's size.
pub fn range(data: &[u8]) {
    let (size, data) = data.split_at(data.len().min(8));
    let mut bytes = [0; 8];
    bytes[..size.len()].copy_from_slice(size);
    let size = u64::from_le_bytes(bytes);
    for size in [size, size % 1_000, 0, 1, u64::MAX] {
        if let Some(range) = RequestedRange::parse(text(data)).and_then(|asked| asked.within(size))
        {
            assert!(range.start < range.end && range.end <= size);
            let again = format!("bytes={}-{}", range.start, range.end - 1);
            assert_eq!(
                RequestedRange::parse(&again).unwrap().within(size),
                Some(range)
            );
        }
        if let Ok(range) = source_range(Some(text(data)), size) {
            assert!(range.start < range.end && range.end <= size);
            let asked = RequestedRange::parse(text(data)).unwrap();
            assert_eq!(asked.within(size), Some(range));
        }
    }
}

/// Conditions of reads and writes, and their dates.
pub fn conditions(data: &[u8]) {
    let mut lines = text(data).lines();
    let mut next = || lines.next().unwrap_or_default();
    let (if_match, if_none_match, date) = (next(), next(), next());
    for list in [if_match, if_none_match] {
        let Some(read) = EtagList::parse(list) else {
            continue;
        };
        let values = read.clone().values();
        assert!(values.iter().all(|value| !value.is_empty()));
        let strong = read.clone().strong_values();
        assert!(strong.iter().all(|value| values.contains(value)));
        if !values.is_empty() && !values.iter().any(|value| value == "*") {
            let again = values
                .iter()
                .map(|value| format!("\"{value}\""))
                .collect::<Vec<_>>()
                .join(", ");
            assert_eq!(EtagList::parse(&again).unwrap().values(), values);
        }
    }
    let seconds = dates::parse_http_date(date);
    if let Some(seconds) = seconds {
        assert_eq!(
            dates::parse_http_date(&dates::http_date(seconds)),
            Some(seconds)
        );
    }
    if let Some(seconds) = dates::parse_amz_date(date) {
        assert_eq!(dates::amz_date(seconds), date);
    }
    let conditions = ReadConditions {
        if_match: EtagList::parse(if_match),
        if_none_match: EtagList::parse(if_none_match),
        if_modified_since: seconds,
        if_unmodified_since: seconds,
    };
    for (etag, modified) in [
        ("", 0),
        ("a", u64::MAX),
        ("0123456789abcdef", 1_577_836_800_000),
    ] {
        let _ = conditions.check(etag, modified);
    }
    let _ = attributes::parse([if_match, if_none_match, date].into_iter());
}

/// `x-amz-copy-source`.
pub fn copy_source(data: &[u8]) {
    if let Ok(source) = SourceName::parse(text(data)) {
        assert!(!source.key.is_empty() && !source.bucket.contains('/'));
        assert_eq!(SourceName::parse(&source.text()).unwrap(), source);
    }
}

/// `x-amz-minikv-import`.
pub fn import_header(data: &[u8]) {
    let Ok(request) = ImportRequest::parse(text(data)) else {
        return;
    };
    assert_eq!(ImportRequest::parse(&request.to_string()).unwrap(), request);
    if let ImportRequest::Preserve(preserved) = request {
        assert!(VersionName::select(preserved.id.as_deref()).is_ok());
        for value in preserved.id.iter().chain(&preserved.etag) {
            assert!(HeaderValue::from_str(value).is_ok() && !value.contains(['"', '<', '&']));
        }
    }
}

/// Bodies that MinIO's admin client encrypts.
pub fn minio_body(data: &[u8]) {
    let key = BodyKey::new([7; 32]);
    let made_up = Sealed::read(data).and_then(|sealed| sealed.open(&key));
    assert!(made_up.is_err(), "a forged body must not decrypt");
    let mut body = seal(data, &key, &[1; 32], [2; 8]);
    assert_eq!(Sealed::read(&body).unwrap().open(&key).unwrap(), data);
    // Skip the salt and algorithm, which determine the key.
    let at = 33 + data.len() % (body.len() - 33);
    body[at] ^= 1;
    assert!(Sealed::read(&body).unwrap().open(&key).is_err());
}

/// Continuation tokens, version ids, upload ids.
pub fn tokens(data: &[u8]) {
    let key = TokenKey::derive(b"secret");
    let listing = ListingScope {
        purpose: "objects",
        bucket: 7,
        prefix: "a/",
        delimiter: "/",
    };
    let token = key.seal(listing, data);
    assert_eq!(key.open(listing, &token).unwrap(), data);
    let mut changed = token.into_bytes();
    let at = data.len() % changed.len();
    changed[at] = if changed[at] == b'A' { b'B' } else { b'A' };
    assert_eq!(key.open(listing, text(&changed)), None);
    assert_eq!(
        key.open(listing, text(data)),
        None,
        "a forged token must not open"
    );
    if let Some(id) = VersionId::parse(text(data)) {
        assert_eq!(id.to_string(), text(data));
    }
    if let Some(id) = UploadId::parse(text(data)) {
        assert_eq!(id.to_string(), text(data));
    }
    let _ = VersionName::select(Some(text(data)));
}

/// Tags in a header, and their encoding.
pub fn tags(data: &[u8]) {
    let _ = Tags::decode(data);
    let Ok(pairs) = canonical::query_pairs(text(data)) else {
        return;
    };
    let _ = Tags::new(Tagged::Bucket, pairs.clone());
    let Ok(tags) = Tags::of_header(pairs) else {
        return;
    };
    assert!(tags.len() <= 10);
    assert_eq!(Tags::decode(&tags.encode()).unwrap(), tags);
    let pairs: Vec<(String, String)> = tags
        .iter()
        .map(|(k, v)| (k.to_owned(), v.to_owned()))
        .collect();
    let again = canonical::query_pairs(&canonical::query(&pairs, "")).unwrap();
    let again = Tags::of_header(again).unwrap();
    assert!(
        again.len() == tags.len() && again.iter().all(|pair| tags.iter().any(|tag| tag == pair))
    );
}

/// A browser request followed by CORS rules, one line per field.
pub fn cors_rules(data: &[u8]) {
    let mut lines = text(data).lines();
    let mut next = || lines.next().unwrap_or_default();
    let (origin, method, asked) = (next(), next(), next());
    let list = |line: &str| -> Vec<String> {
        line.split(' ')
            .filter(|w| !w.is_empty())
            .map(str::to_owned)
            .collect()
    };
    let mut rules = Vec::new();
    for _ in 0..3 {
        let id = next();
        let rule = CorsRule {
            id: (!id.is_empty()).then(|| id.to_owned()),
            origins: list(next()),
            methods: list(next()),
            headers: list(next()),
            exposed: list(next()),
            max_age_seconds: next().parse().ok(),
        };
        rules.push(rule);
    }
    rules.retain(|rule| !rule.origins.is_empty());
    if cors::check(&rules).is_err() {
        return;
    }
    let settings = BucketSettings {
        cors: rules.clone(),
        ..BucketSettings::default()
    };
    assert_eq!(
        BucketSettings::decode(&settings.encode()).unwrap(),
        settings
    );
    let headers = cors::asked_headers(asked);
    let actual = cors::actual(&rules, origin, method);
    let preflight = cors::preflight(&rules, origin, method, &headers);
    assert!(
        preflight.is_none() || actual.is_some(),
        "a preflight must not be more permissive than the actual request"
    );
    for rule in &rules {
        if !origin.is_empty()
            && rule.origins.iter().any(|o| o == origin)
            && rule.methods.iter().any(|m| m == method)
        {
            assert!(actual.is_some());
        }
    }
}

/// User metadata as headers carry it.
pub fn user_metadata(data: &[u8]) {
    let value = text(data);
    let decoded = metadata::decode(value);
    assert!(decoded.len() <= value.len() * 3);
    let header = metadata::encode(value);
    let breaks = value.contains(['\r', '\n', '\0']);
    assert!(breaks || header.bytes().all(|b| (b' '..=b'~').contains(&b)));
    if !breaks {
        assert_eq!(metadata::decode(&header), value);
    }
}

/// Records of versions, uploads and parts, settings of buckets.
pub fn records(data: &[u8]) {
    let object = ObjectRecord::decode(data);
    let listed = ListedRecord::decode(Bytes::copy_from_slice(data));
    if let Ok(record) = object {
        assert_eq!(ObjectRecord::decode(&record.encode()).unwrap(), record);
        let listed = listed.unwrap();
        let checksum = record.checksum.as_ref();
        assert_eq!(listed.checksum, checksum.map(|c| (c.algorithm, c.kind)));
        assert_eq!(listed.size(5), record.size(5));
    }
    if let Ok(record) = UploadRecord::decode(data) {
        assert_eq!(UploadRecord::decode(&record.encode()).unwrap(), record);
    }
    if let Ok(record) = PartRecord::decode(data) {
        assert_eq!(PartRecord::decode(&record.encode()).unwrap(), record);
    }
    if let Ok(settings) = BucketSettings::decode(data) {
        assert_eq!(
            BucketSettings::decode(&settings.encode()).unwrap(),
            settings
        );
        let objects = ObjectSettings::decode(&Bytes::copy_from_slice(data)).unwrap();
        assert_eq!(objects.encryption().unwrap(), settings.encryption);
        assert_eq!(objects.compression().unwrap(), settings.compression);
    }
}

/// Data that the core reads from disk: entries, manifests and the location ledger. Checksums are
/// verified first, so only a bug, not disk corruption, could produce bad input here.
pub fn rows(data: &[u8]) {
    use minikv_state::entry;
    use minikv_storage::engine::{location_ledger, location_unchecked::UncheckedItems, manifest};
    let bytes = Bytes::copy_from_slice(data);
    if let Ok(frame) = entry::decode(&bytes) {
        let payload = &data[frame.payload.start as usize..frame.payload.end as usize];
        let again = entry::encode(frame.entry.clone(), payload);
        assert_eq!(entry::decode(&again).unwrap().entry, frame.entry);
    }
    if let Ok(read) = manifest::EngineManifest::decode("m", &bytes) {
        let again = manifest::EngineManifest::decode("m", &read.encode());
        assert_eq!(again.unwrap().encode(), read.encode());
    }
    if let Ok(read) = manifest::CurrentFile::decode("c", data) {
        assert_eq!(
            manifest::CurrentFile::decode("c", &read.encode())
                .unwrap()
                .encode(),
            read.encode()
        );
    }
    if let Some(read) = UncheckedItems::decode(data) {
        let again = UncheckedItems::decode(&read.encode().unwrap_or_default());
        assert_eq!(again.unwrap(), read);
    }
    if let Some(read) = location_ledger::LocationLedger::decode(data) {
        assert_eq!(
            location_ledger::LocationLedger::decode(&read.encode())
                .unwrap()
                .encode(),
            read.encode()
        );
    }
}

/// Appends a CRC32C, so that mutated input gets past the checksum of a file.
fn with_crc32c(mut bytes: Vec<u8>) -> Vec<u8> {
    let step = |crc: u32, _| (crc >> 1) ^ ((crc & 1) * 0x82f6_3b78);
    let add = |crc: u32, byte: &u8| (0..8).fold(crc ^ u32::from(*byte), step);
    let crc = !bytes.iter().fold(u32::MAX, add);
    bytes.extend_from_slice(&crc.to_be_bytes());
    bytes
}

/// A label of format 1 with this body and a valid checksum.
fn label_file(magic: &[u8; 8], body: &[u8]) -> Vec<u8> {
    let (format, len) = (1u32.to_be_bytes(), (body.len() as u32).to_be_bytes());
    with_crc32c([&magic[..], &format, &len, body].concat())
}

/// The label of a drive, as a whole file and as its body.
pub fn drive_label(data: &[u8]) {
    use minikv_storage::drive::DriveContents;
    for file in [data, &label_file(b"minikvDL", data)] {
        match DriveContents::of_label(file) {
            DriveContents::Empty => panic!("a drive with a label would be formatted"),
            DriveContents::Labeled(label) => assert_ne!(label.drive, 0),
            DriveContents::Unusable(_) => {}
        }
    }
}

/// The label of a mirrored data directory, as a whole file and as its body.
pub fn mirror_label(data: &[u8]) {
    use minikv_storage::mirror::reencode_label;
    for file in [data, &label_file(b"minikvMR", data)] {
        if let Some(again) = reencode_label(file) {
            assert_eq!(reencode_label(&again), Some(again));
        }
    }
}

/// The name of a fragment file, from a directory or from another node.
pub fn fragment_name(data: &[u8]) {
    use std::path::Path;

    use minikv_base::ids::VShard;
    use minikv_storage::drive::FragmentName;
    if let Some(name) = FragmentName::parse(VShard(0x2a), text(data)) {
        let path = name.path(Path::new("/drive"));
        assert_eq!(path.parent(), Some(Path::new("/drive/fragments/2a")));
        assert_eq!(path.file_name(), Some(text(data).as_ref()));
    }
}

/// The trailer of a fragment, as it is stored and as its message.
pub fn fragment_trailer(data: &[u8]) {
    use minikv_storage::drive::PackTrailer;
    let (len, format) = ((data.len() as u32).to_be_bytes(), 1u32.to_be_bytes());
    let mut framed = with_crc32c([data, &len, &format].concat());
    framed.extend_from_slice(b"minikvFR");
    for trailer in [data, &framed]
        .map(PackTrailer::decode)
        .into_iter()
        .flatten()
    {
        assert_eq!(PackTrailer::decode(&trailer.encode()).unwrap(), trailer);
        let layout = trailer.layout;
        for (run, offset) in trailer.offsets() {
            for part in layout.locate(offset..offset + run.len).take(8) {
                let stored = layout.file_range(&part.blocks);
                let checksums = 4 * (part.blocks.end - part.blocks.start);
                assert!(part.slot < layout.scheme.data());
                assert!(stored.start + checksums + part.wanted.end as u64 <= stored.end);
            }
        }
    }
}

/// The key file of an encrypted backup, as a whole file and as its body, and the blocks of its other
/// files.
pub fn backup_encryption(data: &[u8]) {
    use minikv_model::object::encryption::backup::{BackupKey, KeyFile, WHOLE_FILE, stored_range};
    use sha2::{Digest, Sha256};
    let checksum = <[u8; 32]>::from(Sha256::digest(data));
    let framed = [data, &checksum[..]].concat();
    for file in [data, &framed[..]] {
        if let Ok(parsed) = KeyFile::parse(file) {
            assert_eq!(parsed.encode(), file);
        }
    }
    let key = BackupKey::generate(|bytes| bytes.fill(7));
    let forged = key.decrypt("file", &WHOLE_FILE, data.to_vec());
    assert!(forged.whole().is_none() && forged.part(0..1).is_none());

    // The checksum chooses a length of up to three blocks, a range and a byte to damage.
    let number = |at: usize| 3 * usize::from(u16::from_be_bytes([checksum[at], checksum[at + 1]]));
    let mut plain = data.to_vec();
    plain.resize(number(0), 0);
    let start = number(2) % (plain.len() + 1);
    let end = start + number(4);
    let range = start as u64..end as u64;
    let (stored, blocks) = (
        key.encrypt("file", &checksum, plain.clone()),
        stored_range(&range),
    );
    let mut read = stored[blocks.start as usize..stored.len().min(blocks.end as usize)].to_vec();
    let found = key.decrypt("file", &range, read.clone()).whole().unwrap();
    assert!(found[..] == plain[start..end.min(plain.len())]);
    let at = number(6) % read.len();
    read[at] ^= 1;
    assert!(key.decrypt("file", &range, read).whole().is_none());
}
