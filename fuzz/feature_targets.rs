//! Fuzz targets for watches, MQTT, imports and moves, lifecycle rules, ZIP downloads and text files.

// Included as a file, because neither driver depends on `minikv-brokers`.
#[path = "../gateway/brokers/src/mqtt_reply.rs"]
mod mqtt_reply;

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue};
use minikv_admin::console::zip_stream::ZipStream;
use minikv_base::types::{FeedToken, MAX_HELD_ENTRIES};
use minikv_model::object::bucket_settings::BucketSettings;
use minikv_model::object::import_source::ImportSource;
use minikv_model::object::lifecycle::Expiration;
use minikv_model::object::moving::{self, MoveNeed, MovePass};
use minikv_model::object::text::{Syntax, read as read_text};
use minikv_model::object::token::TokenKey;
use minikv_service::ops::{CheckPosition, WatchToken};
use minikv_service::outbound::xml::Element;
use minikv_transfer::import::parsers::{VersionPage, dated, just_before, to_store};
use mqtt_reply::{Disconnected, Reply, connect_reason};
use serde_json::Value;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::node_targets::parts;
use super::{Target, choice, text};

pub const TARGETS: &[Target] = &[
    ("check_position", check_position),
    ("import_listing", import_listing),
    ("import_object", import_object),
    ("lifecycle", lifecycle),
    ("move_headers", move_headers),
    ("mqtt_replies", mqtt_replies),
    ("text_files", text_files),
    ("watch_token", watch_token),
    ("zip_names", zip_names),
];

/// The position at which a client resumes the check of a bucket's deletion.
fn check_position(data: &[u8]) {
    if let Some(position) = CheckPosition::parse(text(data)) {
        let written = position.to_string();
        assert_eq!(CheckPosition::parse(&written).unwrap().to_string(), written);
    }
    for version in ["", "7"] {
        let written = format!("minikv-check:{version}:{}", text(data));
        assert_eq!(CheckPosition::parse(&written).unwrap().to_string(), written);
    }
}

fn check_source(source: &ImportSource) {
    let written = source.to_string();
    assert!(HeaderValue::from_str(&written).is_ok());
    assert_eq!(ImportSource::parse(&written).as_ref(), Some(source));
    let meta = source.followed_by(b"record");
    assert_eq!(ImportSource::read(&meta).as_ref(), Some(source));
    if let Some(id) = source.marker_id() {
        assert_eq!(ImportSource::from_marker_id(&id).as_ref(), Some(source));
    }
}

/// A page of another store's listing. No entry is lost, and the versions of a key are adjacent.
fn import_listing(data: &[u8]) {
    let Some(response) = Element::parse(text(data)) else {
        return;
    };
    let page = VersionPage::read(&response);
    let entries = ["Version", "Contents", "DeleteMarker"].map(|name| response.all(name).count());
    assert_eq!(page.lines.len(), entries.iter().sum::<usize>());
    let keys: BTreeSet<&String> = page.lines.iter().map(|line| &line.0).collect();
    let runs = page.lines.chunk_by(|one, next| one.0 == next.0);
    assert_eq!(runs.count(), keys.len());
    for (key, version) in &page.lines {
        assert!(key.is_empty() || just_before(key).as_str() < key.as_str());
        if let Some(source) = &version.source {
            check_source(source);
        }
    }
}

/// `x-amz-minikv-import-source`, then the headers of an object in another store, one per line.
fn import_object(data: &[u8]) {
    const COPIED: [&str; 3] = [
        "server-side-encryption",
        "storage-class",
        "website-redirect-location",
    ];
    let mut lines = data.split(|byte| *byte == b'\n');
    let sent = ImportSource::parse(text(lines.next().unwrap_or_default()));
    let stored = ImportSource::read(&Bytes::copy_from_slice(data));
    for source in sent.iter().chain(&stored) {
        check_source(source);
    }
    let mut headers = HeaderMap::new();
    for line in lines.take(100) {
        if let Some(colon) = line.iter().position(|byte| *byte == b':')
            && let Ok(name) = HeaderName::from_bytes(&line[..colon])
            && let Ok(value) = HeaderValue::from_bytes(line[colon + 1..].trim_ascii())
        {
            headers.append(name, value);
        }
    }
    // The source must not be able to add a header such as `x-amz-acl` to the request.
    for (name, value) in &to_store(&headers, 1_500) {
        match name.as_str().strip_prefix("x-amz-") {
            Some(name) if name.starts_with("meta-") => assert!(value.to_str().is_ok()),
            Some(name) => assert!(COPIED.contains(&name), "{name}"),
            None => {}
        }
    }
    if let Some(ms) = dated(&headers).mtime_ms {
        assert_eq!(dated(&to_store(&HeaderMap::new(), ms)).mtime_ms, Some(ms));
    }
}

/// Lifecycle rules, including MinIO's actions, which s3s does not parse.
fn lifecycle(data: &[u8]) {
    let Some(parsed) = minikv_s3::parse_lifecycle(Bytes::copy_from_slice(data)) else {
        return;
    };
    for rule in &parsed.rules {
        let has_days = matches!(rule.expiration, Some(Expiration::Days(1..)));
        assert!(rule.all_versions != Some(true) || has_days);
        assert_ne!(rule.marker_days, Some(0));
        assert!(rule.marker_days.is_none() || rule.filter.tags.is_empty());
    }
    let settings = BucketSettings {
        lifecycle: Some(parsed),
        ..BucketSettings::default()
    };
    assert_eq!(
        BucketSettings::decode(&settings.encode()).unwrap(),
        settings
    );
}

/// `x-minikv-move` in requests and in responses, and the input as a key in the move's records.
fn move_headers(data: &[u8]) {
    const NOW_MS: u64 = 1_000_000_000;
    let headers_with = |value: &[u8]| {
        let mut headers = HeaderMap::new();
        headers.insert(moving::HEADER, HeaderValue::from_bytes(value).ok()?);
        Some(headers)
    };
    let key = TokenKey::derive(b"secret");
    if let Some(headers) = headers_with(data) {
        assert!(MovePass::genuine(&headers, &key).is_none(), "forged pass");
    }
    if let Ok(mut pass) = serde_json::from_slice::<MovePass>(data) {
        pass.token = MovePass::token(&key, NOW_MS);
        if let Some(headers) = headers_with(pass.header().as_bytes()) {
            let again = MovePass::current(&headers, &key, NOW_MS).unwrap();
            assert_eq!(again.header(), pass.header());
            assert!(MovePass::current(&headers, &key, 2 * NOW_MS).is_none());
            assert!(MovePass::genuine(&headers, &TokenKey::derive(b"other")).is_none());
        }
    }
    let need_in = |value: String| MoveNeed::of(&headers_with(value.as_bytes()).unwrap());
    if let Some(need) = need_in(STANDARD.encode(data)) {
        assert_eq!(need_in(need.header()), Some(need));
    }
    let name = moving::record_name(moving::KEY_RECORDS, &"b".repeat(63), text(data));
    assert!(name.len() < 1_000);
}

/// A packet from an MQTT broker, as it is and as a type and a body. The result must not depend on the
/// number of bytes that encode the length, or on the properties after the reason code.
fn mqtt_replies(data: &[u8]) {
    let _ = (Reply::parse(data), connect_reason(data));
    let (kind, body) = choice(data);
    let byte = |at: usize| body.get(at).copied().unwrap_or(0);
    let id = body.first_chunk().map_or(0, |id| u16::from_be_bytes(*id));
    let reason = byte(2);
    let expected = match kind {
        0x40 | 0x70 => Ok(Reply::Completed { id, reason }),
        0x50 => Ok(Reply::Received { id, reason }),
        0xe0 => Err(Disconnected(byte(0))),
        _ => Ok(Reply::Other),
    };
    let connected = body.get(1).copied().filter(|_| kind == 0x20);
    let lengths = if body.len() < 3 {
        vec![body.len()]
    } else {
        vec![3, body.len(), 128, 1 << 14]
    };
    for length in lengths {
        // MQTT encodes a length as protobuf does.
        let mut packet = vec![kind];
        prost::encode_length_delimiter(length, &mut packet).unwrap();
        let end = packet.len() + length;
        packet.extend_from_slice(body);
        packet.resize(end, 0xff);
        assert_eq!(Reply::parse(&packet), expected);
        assert_eq!(connect_reason(&packet), connected);
    }
}

/// Policies, XML documents and config files as editors save them.
fn text_files(data: &[u8]) {
    let marked = format!("\u{feff}{}", text(data));
    let little: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let big: Vec<u8> = marked.encode_utf16().flat_map(u16::to_be_bytes).collect();
    for syntax in [Syntax::Plain, Syntax::Toml, Syntax::Json, Syntax::Xml] {
        if let Ok(read) = read_text(data, syntax) {
            assert!(2 * read.len() <= 3 * data.len());
            assert!(syntax == Syntax::Xml || !read.contains(['\r', '\0']));
        }
        let expected = read_text(marked.as_bytes(), syntax);
        assert_eq!(read_text(&little, syntax), expected);
        assert_eq!(read_text(&big, syntax), expected);
    }
    if let Ok(value) = serde_json::from_str::<Value>(text(data)) {
        let read = read_text(data, Syntax::Json).unwrap();
        assert_eq!(serde_json::from_str::<Value>(&read).unwrap(), value);
    }
}

/// A watch token as text, and as the messages of two feed tokens. A follower combines a client's
/// token with its own.
fn watch_token(data: &[u8]) {
    if let Some(token) = WatchToken::parse(text(data)) {
        assert_eq!(WatchToken::parse(&token.to_string()), Some(token));
    }
    let mut tokens = Vec::new();
    for message in parts(data).into_iter().take(2) {
        let checksum = (xxh3_64_with_seed(message, 1) as u32).to_be_bytes();
        let Ok(token) = FeedToken::parse(&[message, &checksum[..]].concat()) else {
            continue;
        };
        let bytes = token.to_bytes();
        assert_eq!(FeedToken::parse(&bytes).unwrap(), token);
        assert!(token.held_entries() <= 2 * MAX_HELD_ENTRIES);
        for &(group, position) in token.positions() {
            assert!(token.held(group).all(|at| at.entry() < position.entry()));
        }
        assert_eq!(token.later(&token), token);
        let written = URL_SAFE_NO_PAD.encode([&7_u64.to_be_bytes()[..], &bytes[..]].concat());
        assert_eq!(WatchToken::parse(&written).unwrap().to_string(), written);
        tokens.push(token);
    }
    if let [one, other] = &tokens[..] {
        let later = one.later(other);
        assert_eq!(later, other.later(one));
        assert!(later.reaches(one) && later.reaches(other));
        if later.held_entries() <= 2 * MAX_HELD_ENTRIES {
            assert_eq!(FeedToken::parse(&later.to_bytes()).unwrap(), later);
        }
    }
}

/// Whether the objects are empty, then the keys of a ZIP download, one per line.
fn zip_names(data: &[u8]) {
    let (size, data) = choice(data);
    let content = vec![b'x'; usize::from(size & 1)];
    let keys = text(data).split('\n').filter(|key| key.len() <= 1_024);
    let keys: BTreeSet<&str> = keys.take(100).collect();
    let mut stream = ZipStream::new(keys.iter().copied());
    for key in &keys {
        stream.start_entry(key, content.len() as u64, 0).unwrap();
        if !content.is_empty() {
            stream.write(&content).unwrap();
        }
    }
    let file = std::io::Cursor::new(stream.finish().unwrap());
    let mut archive = zip::ZipArchive::new(file).unwrap();
    let names: BTreeSet<String> = (0..archive.len())
        .map(|index| text(archive.by_index(index).unwrap().name_raw()).to_owned())
        .collect();
    for name in &names {
        let mut segments = name.strip_suffix('/').unwrap_or(name).split('/');
        assert!(segments.all(|segment| !["", ".", ".."].contains(&segment)));
        assert!(!name.contains(['\\', '\0']));
        assert!(!matches!(
            name.as_bytes(),
            [b'A'..=b'Z' | b'a'..=b'z', b':', ..]
        ));
        let folder = format!("{name}/");
        assert!(!names.iter().any(|other| other.starts_with(&folder)));
    }
    let is_folder = |key: &str| content.is_empty() && (key.is_empty() || key.ends_with('/'));
    assert_eq!(
        names.iter().filter(|name| !name.ends_with('/')).count(),
        keys.iter().filter(|key| !is_folder(key)).count()
    );
}
