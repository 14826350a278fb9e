//! Makes a single change to a signed request. An independent parser of the request's meaning
//! distinguishes a real change from an equivalent encoding.

use std::collections::BTreeMap;

use minikv_tests::rng::Rng;

use super::message::Message;
use super::plans::SigningMethod;
use super::signed::{Part, Signed, SignedElement, Spot};

/// Characters that may be inserted anywhere. Some have a special meaning in a URL.
const ANY: &[u8] = b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_.~/+%=&";
const HEX: &[u8] = b"0123456789abcdef";

/// Headers that would change what a request does, or who may see the object.
const ADDED: [(&str, &str); 6] = [
    ("x-amz-copy-source", "/bucket/dir/a%20key%2B%C3%BC"),
    ("x-amz-acl", "public-read"),
    ("x-amz-meta-added", "1"),
    ("x-amz-object-lock-mode", "COMPLIANCE"),
    ("x-amz-tagging", "a=b"),
    ("x-amz-security-token", "token"),
];
/// Parameters that turn it into a different request. Both signature versions cover them.
const SELECTING: [&str; 7] = [
    "acl",
    "tagging",
    "uploads",
    "versionId=1",
    "uploadId=1",
    "policy",
    "delete",
];

/// Makes one change that the signature covers, and returns its location.
pub fn change(signed: &Signed, rng: &mut Rng) -> (SignedElement, Message) {
    let before = meaning(&signed.message);
    loop {
        let mut message = signed.message.clone();
        let place = match rng.below(6) {
            0 => restructure(signed, &mut message, rng),
            _ => {
                let spot = &signed.spots[rng.below(signed.spots.len() as u64) as usize];
                edit(spot, &mut message, rng).then_some(spot.place)
            }
        };
        if let Some(place) = place
            && meaning(&message) != before
        {
            return (place, message);
        }
    }
}

/// Changes the text of a spot. Returns false if nothing changed.
fn edit(spot: &Spot, message: &mut Message, rng: &mut Rng) -> bool {
    let mut draw = |end: usize| rng.below(end as u64) as usize;
    let whole = match spot.part {
        Part::Method => message.method.as_bytes(),
        Part::Target => message.target.as_bytes(),
        Part::Header(at) => message.headers[at].1.as_bytes(),
        Part::Body => &message.body,
    };
    let old = &whole[spot.range.clone()];
    let mut new = old.to_vec();
    if !spot.others.is_empty() {
        new = spot.others[draw(spot.others.len())].clone().into_bytes();
    } else {
        // A signature with a non-hex character would be rejected for its format alone.
        let is_hex =
            spot.place == SignedElement::Signature && old.iter().all(|byte| HEX.contains(byte));
        let letters = if is_hex { HEX } else { ANY };
        let letter = letters[draw(letters.len())];
        let at = draw(old.len().max(1));
        match draw(if is_hex { 6 } else { 8 }) {
            _ if old.is_empty() => new.push(letter),
            0..=5 => new[at] = letter,
            6 => new.insert(at, letter),
            _ => drop(new.remove(at)),
        }
    }
    if new == old {
        return false;
    }
    let whole = [&whole[..spot.range.start], &new, &whole[spot.range.end..]].concat();
    match spot.part {
        Part::Body => message.body = whole,
        _ => {
            // The edit may have split a two-byte character.
            let Ok(text) = String::from_utf8(whole) else {
                return false;
            };
            match spot.part {
                Part::Method => message.method = text,
                Part::Target => message.target = text,
                Part::Header(at) => message.headers[at].1 = text,
                Part::Body => {}
            }
        }
    }
    true
}

/// Adds, duplicates or removes a header or a parameter, or truncates the body.
fn restructure(signed: &Signed, message: &mut Message, rng: &mut Rng) -> Option<SignedElement> {
    let mut draw = |end: usize| rng.below(end as u64) as usize;
    let is_form = matches!(signed.way, SigningMethod::Form | SigningMethod::FormV2);
    let headers = signed.spots.iter().filter_map(|spot| match spot.part {
        Part::Header(at) => Some(at),
        _ => None,
    });
    let headers: Vec<usize> = headers.collect();
    match draw(6) {
        0 if !is_form => {
            let (name, value) = ADDED[draw(ADDED.len())];
            message.headers.push((name.to_owned(), value.to_owned()));
            Some(SignedElement::Header)
        }
        1 if !headers.is_empty() => {
            message.headers.remove(headers[draw(headers.len())]);
            Some(SignedElement::Header)
        }
        2 if !headers.is_empty() => {
            let doubled = message.headers[headers[draw(headers.len())]].clone();
            message.headers.push(doubled);
            Some(SignedElement::Header)
        }
        3 if !is_form => {
            let mark = if message.target.contains('?') {
                '&'
            } else {
                '?'
            };
            let added = SELECTING[draw(SELECTING.len())];
            message.target = format!("{}{mark}{added}", message.target);
            Some(SignedElement::Query)
        }
        4 if matches!(
            signed.way,
            SigningMethod::Header { .. } | SigningMethod::Url | SigningMethod::Admin
        ) =>
        {
            let (path, query) = message.target.split_once('?')?;
            let mut parts: Vec<&str> = query.split('&').collect();
            parts.remove(draw(parts.len()));
            message.target = format!("{path}?{}", parts.join("&"));
            Some(SignedElement::Query)
        }
        5 if signed
            .spots
            .iter()
            .any(|spot| spot.place == SignedElement::Body)
            && !is_form =>
        {
            let end = message.body.len() - 1 - draw(message.body.len());
            message.body.truncate(end);
            // The line ending after the last chunk has no meaning.
            let cut = signed.message.body.len() - end;
            (cut > 4).then_some(SignedElement::Body)
        }
        _ => None,
    }
}

/// The meaning of a request, independent of its encoding.
#[derive(PartialEq, Eq, Debug)]
struct Meaning {
    method: String,
    path: Vec<u8>,
    query: Vec<(Vec<u8>, Vec<u8>)>,
    headers: BTreeMap<String, String>,
    body: Vec<u8>,
}

fn meaning(message: &Message) -> Meaning {
    let (path, query) = message
        .target
        .split_once('?')
        .unwrap_or((&message.target, ""));
    let pairs = query.split('&').filter(|part| !part.is_empty());
    let pairs = pairs.map(|part| part.split_once('=').unwrap_or((part, "")));
    let mut query: Vec<_> = pairs
        .map(|(name, value)| (decoded(name, true), decoded(value, true)))
        .collect();
    query.sort();
    let mut headers: BTreeMap<String, String> = BTreeMap::new();
    for (name, value) in &message.headers {
        let value = value.split_whitespace().collect::<Vec<_>>().join(" ");
        let there = headers.entry(name.to_ascii_lowercase());
        there
            .and_modify(|there| *there = format!("{there},{value}"))
            .or_insert(value);
    }
    // `/bucket/` is `/bucket`.
    let is_bucket = path.matches('/').count() == 2 && path.ends_with('/');
    let path = &path[..path.len() - usize::from(is_bucket)];
    Meaning {
        method: message.method.clone(),
        path: decoded(path, false),
        query,
        headers,
        body: message.body.clone(),
    }
}

fn decoded(text: &str, plus_is_space: bool) -> Vec<u8> {
    let mut out = Vec::new();
    let mut rest = text.as_bytes();
    while let [first, after @ ..] = rest {
        rest = after;
        let pair = after
            .get(..2)
            .and_then(|pair| std::str::from_utf8(pair).ok());
        let pair = pair.filter(|pair| pair.bytes().all(|byte| byte.is_ascii_hexdigit()));
        match (first, pair) {
            (b'%', Some(pair)) => {
                out.extend(u8::from_str_radix(pair, 16));
                rest = &after[2..];
            }
            (b'+', _) if plus_is_space => out.push(b' '),
            (byte, _) => out.push(*byte),
        }
    }
    out
}

type Rewrite = fn(&mut Message);

/// Equivalent rewrites of a request that proxies and libraries perform.
pub const SAME: [(&str, Rewrite); 8] = [
    ("as it is", |_| {}),
    ("query in another order", |message| {
        if let Some((path, query)) = message.target.split_once('?') {
            let parts: Vec<&str> = query.split('&').rev().collect();
            message.target = format!("{path}?{}", parts.join("&"));
        }
    }),
    ("headers in another order", |message| {
        message.headers.reverse()
    }),
    ("header names in capitals", |message| {
        for (name, _) in &mut message.headers {
            *name = name.to_ascii_uppercase();
        }
    }),
    ("spaces around values", |message| {
        for (_, value) in &mut message.headers {
            *value = format!("  {value} ");
        }
    }),
    ("lower-case escapes", |message| {
        let mut parts = message.target.split('%');
        let mut target = parts.next().unwrap().to_owned();
        for part in parts {
            target.push_str(&format!(
                "%{}{}",
                part[..2].to_ascii_lowercase(),
                &part[2..]
            ));
        }
        message.target = target;
    }),
    ("an empty parameter", |message| {
        if message.target.contains('?') {
            message.target.push('&');
        }
    }),
    ("headers of proxies", |message| {
        for (name, value) in [
            ("x-forwarded-for", "192.0.2.7"),
            ("via", "1.1 proxy"),
            ("accept", "*/*"),
            ("user-agent", "a browser"),
        ] {
            message.headers.push((name.to_owned(), value.to_owned()));
        }
    }),
];
