//! Valid requests for every signing method, and the locations that their signatures cover.

use std::ops::Range;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Uri};
use md5::{Digest, Md5};
use minikv_model::auth::canonical::encode;
use minikv_model::auth::signature_v2::{self, V2Signature};
use minikv_model::auth::signature_v4::{
    ChunkSigner, STREAMING_SIGNED, STREAMING_SIGNED_TRAILER, STREAMING_UNSIGNED_TRAILER, Signer,
    UNSIGNED_PAYLOAD,
};
use minikv_model::object::checksum::{Algorithm, Checksum};
use minikv_model::object::{dates, etag};
use sha2::Sha256;

use super::message::Message;
use super::plans::{KINDS, PLANS, Plan, SigningMethod};

pub const ACCESS_KEY: &str = "ROOTSACCESSKEY";
pub const SECRET_KEY: &str = "secret/of+the=root";
/// Another key that the server knows.
pub const OTHER_KEY: &str = "OTHERACCESSKEY";

/// The element of a request that a change affects.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum SignedElement {
    Method,
    Path,
    Query,
    Header,
    Body,
    Date,
    Scope,
    Key,
    Signature,
}

/// The part of the message that contains a text.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Part {
    Method,
    Target,
    Header(usize),
    Body,
}

/// A text that the signature covers.
#[derive(Clone, Debug)]
pub struct Spot {
    pub place: SignedElement,
    pub part: Part,
    pub range: Range<usize>,
    /// Complete replacement texts. If empty, single characters are changed.
    pub others: Vec<String>,
}

pub struct Signed {
    pub name: &'static str,
    pub way: SigningMethod,
    pub message: Message,
    pub spots: Vec<Spot>,
}

/// A request that is valid now. `hosts`: the addresses of the S3 port and the HTTP port.
pub fn request(kind: usize, hosts: [&str; 2], now: u64) -> Signed {
    let Plan(name, way, method, target, headers, body) = &PLANS[kind % KINDS];
    let host = hosts[usize::from(*way == SigningMethod::Admin)];
    let mut all = vec![("host".to_owned(), host.to_owned())];
    for (name, value) in *headers {
        all.retain(|(there, _)| there != name);
        all.push(((*name).to_owned(), (*value).to_owned()));
    }
    let message = Message {
        method: (*method).to_owned(),
        target: (*target).to_owned(),
        headers: all,
        body: body.as_bytes().to_vec(),
    };
    let mut signed = Signed {
        name,
        way: *way,
        message,
        spots: Vec::new(),
    };
    match way {
        SigningMethod::Header { .. }
        | SigningMethod::Url
        | SigningMethod::Chunks
        | SigningMethod::ChunksAndTrailer
        | SigningMethod::Trailer => signed.sign("s3", now),
        SigningMethod::Admin => signed.sign("minikv", now),
        SigningMethod::HeaderV2 | SigningMethod::UrlV2 => signed.sign_v2(now),
        SigningMethod::Form => signed.fill_form(now),
        SigningMethod::FormV2 => signed.fill_form_v2(),
    }
    signed
}

impl Signed {
    pub(super) fn header(&mut self, name: &str, value: impl Into<String>) {
        self.message.headers.push((name.to_owned(), value.into()));
    }

    fn header_map(&self) -> HeaderMap {
        let pairs = self.message.headers.iter().map(|(name, value)| {
            let name = HeaderName::try_from(name).unwrap();
            (name, HeaderValue::from_bytes(value.as_bytes()).unwrap())
        });
        pairs.collect()
    }

    /// `text` must occur exactly once in this part.
    pub(super) fn spot(
        &mut self,
        place: SignedElement,
        part: Part,
        text: &str,
        others: Vec<String>,
    ) {
        let bytes = match part {
            Part::Method => self.message.method.as_bytes(),
            Part::Target => self.message.target.as_bytes(),
            Part::Header(at) => self.message.headers[at].1.as_bytes(),
            Part::Body => &self.message.body,
        };
        let found = |window: &[u8]| window == text.as_bytes();
        let start = bytes.windows(text.len()).rposition(found);
        let start = start.unwrap_or_else(|| panic!("{}: no {text}", self.name));
        let range = start..start + text.len();
        self.spots.push(Spot {
            place,
            part,
            range,
            others,
        });
    }

    /// Method, path, and the values of these headers.
    fn common_spots(&mut self, signed: impl Fn(&str) -> bool) {
        let methods = ["GET", "HEAD", "PUT", "POST", "DELETE"].map(str::to_owned);
        let method = self.message.method.clone();
        let others = methods.into_iter().filter(|other| *other != method);
        self.spot(
            SignedElement::Method,
            Part::Method,
            &method,
            others.collect(),
        );
        let path = self.message.target.split('?').next().unwrap()[1..].to_owned();
        self.spot(SignedElement::Path, Part::Target, &path, Vec::new());
        for at in 0..self.message.headers.len() {
            let (name, value) = self.message.headers[at].clone();
            if signed(&name) {
                let place = match name.as_str() {
                    "x-amz-date" | "date" => SignedElement::Date,
                    _ => SignedElement::Header,
                };
                self.spot(place, Part::Header(at), &value, Vec::new());
            }
        }
    }

    /// The scope, key and signature of a Version 4 signature.
    pub(super) fn claim_spots(&mut self, part: Part, now: u64, service: &str, signature: &str) {
        let slash = if part == Part::Target { "%2F" } else { "/" };
        let scope = |day: u64, region: &str, service: &str| {
            let day = &dates::amz_date(day)[..8];
            [day, region, service, "aws4_request"].join(slash)
        };
        let others = vec![
            scope(now - 86_400, "us-east-1", service),
            scope(now, "us-east-2", service),
            scope(now, "", service),
            scope(
                now,
                "us-east-1",
                if service == "s3" { "minikv" } else { "s3" },
            ),
            scope(now, "us-east-1", "sts"),
        ];
        let own = scope(now, "us-east-1", service);
        self.spot(SignedElement::Scope, part, &own, others);
        self.spot(SignedElement::Scope, part, &own, Vec::new());
        self.key_and_signature(part, signature);
    }

    pub(super) fn key_and_signature(&mut self, part: Part, signature: &str) {
        let others = vec![OTHER_KEY.to_owned()];
        self.spot(SignedElement::Key, part, ACCESS_KEY, others);
        self.spot(SignedElement::Key, part, ACCESS_KEY, Vec::new());
        self.spot(SignedElement::Signature, part, signature, Vec::new());
    }

    fn sign(&mut self, service: &str, now: u64) {
        let signer = Signer {
            access_key: ACCESS_KEY,
            secret_key: SECRET_KEY,
            region: "us-east-1",
            service,
        };
        let method: Method = self.message.method.parse().unwrap();
        let uri: Uri = self.message.target.parse().unwrap();
        if self.way == SigningMethod::Url {
            let mut headers = self.header_map();
            headers.remove("content-type");
            self.message.target = signer.presign(&method, &uri, &headers, 600, now).unwrap();
            self.common_spots(|name| name == "host" || name.starts_with("x-amz-"));
            let target = self.message.target.clone();
            let (_, query) = target.split_once('?').unwrap();
            self.spot(SignedElement::Query, Part::Target, query, Vec::new());
            let date = dates::amz_date(now);
            let others = vec![dates::amz_date(now - 1), dates::amz_date(now - 300)];
            self.spot(SignedElement::Date, Part::Target, &date, others);
            let (_, signature) = query.split_once("X-Amz-Signature=").unwrap();
            self.claim_spots(Part::Target, now, service, &signature[..64]);
            return;
        }
        let is_put = self.message.method == "PUT";
        let plain = std::mem::take(&mut self.message.body);
        let md5 = BASE64.encode(Md5::digest(&plain));
        let trailer = format!("x-amz-checksum-crc32:{}", crc32(&plain));
        let word = match self.way {
            SigningMethod::Header { body: false } => UNSIGNED_PAYLOAD.to_owned(),
            SigningMethod::Chunks => STREAMING_SIGNED.to_owned(),
            SigningMethod::ChunksAndTrailer => STREAMING_SIGNED_TRAILER.to_owned(),
            SigningMethod::Trailer => STREAMING_UNSIGNED_TRAILER.to_owned(),
            _ => etag::hex(&Sha256::digest(&plain)),
        };
        let chunked = word.starts_with("STREAMING");
        if chunked {
            self.header("content-encoding", "aws-chunked");
            self.header("x-amz-decoded-content-length", plain.len().to_string());
            if self.way != SigningMethod::Chunks {
                self.header("x-amz-trailer", "x-amz-checksum-crc32");
            }
        } else if !is_put && !plain.is_empty() {
            self.header("content-md5", md5);
        }
        let mut headers = self.header_map();
        let chunks = signer
            .sign_chunked(&method, &uri, &mut headers, &word, now)
            .unwrap();
        for name in ["x-amz-date", "x-amz-content-sha256", "authorization"] {
            self.header(name, headers[name].to_str().unwrap());
        }
        let authorization = self.message.headers.len() - 1;
        self.message.body = match self.way {
            SigningMethod::Chunks => framed(&plain, chunks, None),
            SigningMethod::ChunksAndTrailer => framed(&plain, chunks, Some(&trailer)),
            SigningMethod::Trailer => [
                format!("{:x}\r\n", plain.len()).as_bytes(),
                &plain,
                format!("\r\n0\r\n{trailer}\r\n\r\n").as_bytes(),
            ]
            .concat(),
            _ => plain,
        };

        self.common_spots(|name| name != "authorization");
        let date = authorization - 2;
        let shifted = [now - 1, now + 1, now - 300].map(dates::amz_date).to_vec();
        self.spot(
            SignedElement::Date,
            Part::Header(date),
            &dates::amz_date(now),
            shifted,
        );
        if let Some((_, query)) = self.message.target.clone().split_once('?') {
            self.spot(SignedElement::Query, Part::Target, query, Vec::new());
        }
        let said = self.message.headers[authorization].1.clone();
        let (_, signature) = said.split_once("Signature=").unwrap();
        self.claim_spots(Part::Header(authorization), now, service, signature);
        let (_, names) = said.split_once("SignedHeaders=").unwrap();
        let names = names.split(',').next().unwrap();
        self.spot(
            SignedElement::Header,
            Part::Header(authorization),
            names,
            Vec::new(),
        );
        self.body_spots();
    }

    fn body_spots(&mut self) {
        let body = String::from_utf8(self.message.body.clone()).unwrap();
        match self.way {
            SigningMethod::Chunks | SigningMethod::ChunksAndTrailer => {
                for line in body.split("\r\n").filter(|line| !line.is_empty()) {
                    if let Some((size, signature)) = line.split_once(";chunk-signature=") {
                        let length = u64::from_str_radix(size, 16).unwrap();
                        let own = format!("{size};");
                        let others = [length + 1, length * 16 + 1, length / 2 + 9];
                        let others = others.map(|other| format!("{other:x};")).to_vec();
                        self.spot(SignedElement::Body, Part::Body, &own, others);
                        self.spot(SignedElement::Signature, Part::Body, signature, Vec::new());
                    } else if let Some((name, value)) = line.split_once(':') {
                        // Only the trailer's values, because its names are case-insensitive.
                        let place = match name {
                            "x-amz-trailer-signature" => SignedElement::Signature,
                            _ => SignedElement::Body,
                        };
                        self.spot(place, Part::Body, value, Vec::new());
                    } else {
                        self.spot(SignedElement::Body, Part::Body, line, Vec::new());
                    }
                }
            }
            SigningMethod::Header { body: true } | SigningMethod::Admin if !body.is_empty() => {
                self.spot(SignedElement::Body, Part::Body, &body, Vec::new());
            }
            _ => {}
        }
    }

    fn sign_v2(&mut self, now: u64) {
        let method: Method = self.message.method.parse().unwrap();
        let target = self.message.target.clone();
        let (path, query) = target.split_once('?').unwrap_or((&target, ""));
        let resource = &signature_v2::resources(path, query, None).unwrap()[0];
        let sign = |headers: &HeaderMap, date: &str| {
            let text = signature_v2::text(&method, headers, date, resource);
            V2Signature::of(SECRET_KEY, &text).as_str().to_owned()
        };
        let of_signature = |name: &str| {
            name == "content-type" || name == "content-md5" || name.starts_with("x-amz-")
        };
        if self.way == SigningMethod::UrlV2 {
            let expires = (now + 600).to_string();
            let signature = encode(&sign(&self.header_map(), &expires), false);
            let mark = if query.is_empty() { '?' } else { '&' };
            self.message.target = format!(
                "{target}{mark}AWSAccessKeyId={ACCESS_KEY}&Signature={signature}&Expires={expires}"
            );
            self.common_spots(of_signature);
            let later = vec![(now + 601).to_string(), (now + 86_400).to_string()];
            self.spot(SignedElement::Date, Part::Target, &expires, later);
            self.key_and_signature(Part::Target, &signature);
        } else {
            let date = dates::http_date(now);
            if !self.message.body.is_empty() {
                let md5 = BASE64.encode(Md5::digest(&self.message.body));
                self.header("content-md5", md5);
            }
            let signature = sign(&self.header_map(), &date);
            self.header("date", &date);
            self.header("authorization", format!("AWS {ACCESS_KEY}:{signature}"));
            let last = self.message.headers.len() - 1;
            self.common_spots(of_signature);
            let shifted = [now - 1, now + 1, now - 300].map(dates::http_date).to_vec();
            self.spot(SignedElement::Date, Part::Header(last - 1), &date, shifted);
            self.key_and_signature(Part::Header(last), &signature);
            if !self.message.body.is_empty() {
                let body = String::from_utf8(self.message.body.clone()).unwrap();
                self.spot(SignedElement::Body, Part::Body, &body, Vec::new());
            }
        }
        // In the query, Version 2 covers only the parameters that select something.
        for part in query.split('&').filter(|part| !part.is_empty()) {
            self.spot(SignedElement::Query, Part::Target, part, Vec::new());
        }
    }
}

fn crc32(bytes: &[u8]) -> String {
    Checksum::full(Algorithm::Crc32, Algorithm::Crc32.of(bytes)).text()
}

/// In chunks of 25 bytes.
fn framed(plain: &[u8], mut signer: ChunkSigner, trailer: Option<&str>) -> Vec<u8> {
    let mut out = Vec::new();
    for chunk in plain.chunks(25).chain([b"".as_slice()]) {
        let signature = signer.chunk(&Sha256::digest(chunk).into()).as_str();
        out.extend_from_slice(
            format!("{:x};chunk-signature={signature}\r\n", chunk.len()).as_bytes(),
        );
        if !chunk.is_empty() {
            out.extend_from_slice(chunk);
            out.extend_from_slice(b"\r\n");
        }
    }
    if let Some(trailer) = trailer {
        let signature = signer.trailer(format!("{trailer}\n").as_bytes()).as_str();
        out.extend_from_slice(
            format!("{trailer}\r\nx-amz-trailer-signature:{signature}\r\n").as_bytes(),
        );
    }
    out.extend_from_slice(b"\r\n");
    out
}
