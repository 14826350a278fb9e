//! Verifies a download against the checksum of its whole object.
//!
//! A *composite* checksum is the checksum of the checksums of an upload's parts, so verifying it needs
//! their lengths.

use http::HeaderMap;
use minikv_model::object::checksum::{Algorithm, Checksum, ChecksumKind, RunningChecksum};

use minikv_client::exit::{Exit, Failure};

pub(super) fn header<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

/// The checksum that a response states.
pub(super) struct StatedChecksum {
    algorithm: Algorithm,
    text: String,
    /// The number of parts of a composite checksum; 0 otherwise.
    pub parts: u32,
}

impl StatedChecksum {
    /// `None` for a range, and for a checksum of which the store does not say what it covers.
    pub fn from_headers(headers: &HeaderMap) -> Option<StatedChecksum> {
        if headers.contains_key("content-range") {
            return None;
        }
        let stated = |algorithm: Algorithm| Some((algorithm, header(headers, algorithm.header())?));
        let (algorithm, text) = Algorithm::ALL.into_iter().find_map(stated)?;
        let kind = header(headers, "x-amz-checksum-type").and_then(ChecksumKind::by_name);
        let parts = match (
            text.split_once('-'),
            kind.unwrap_or(algorithm.default_kind()),
        ) {
            (Some((_, parts)), _) => parts.parse().ok()?,
            (None, ChecksumKind::FullObject) => 0,
            (None, ChecksumKind::Composite) => return None,
        };
        Some(StatedChecksum {
            algorithm,
            text: text.to_owned(),
            parts,
        })
    }
}

pub(super) struct DownloadCheck {
    stated: StatedChecksum,
    /// The lengths of the parts after the current one.
    later_parts: std::vec::IntoIter<u64>,
    /// The bytes that the current part still lacks.
    missing: u64,
    part: RunningChecksum,
    earlier_parts: RunningChecksum,
}

impl DownloadCheck {
    /// `part_lens` is empty unless the checksum is composite.
    pub fn new(stated: StatedChecksum, part_lens: Vec<u64>) -> DownloadCheck {
        let mut later_parts = part_lens.into_iter();
        DownloadCheck {
            part: RunningChecksum::new(stated.algorithm),
            earlier_parts: RunningChecksum::new(stated.algorithm),
            missing: later_parts.next().unwrap_or(u64::MAX),
            later_parts,
            stated,
        }
    }

    pub fn update(&mut self, mut bytes: &[u8]) {
        while bytes.len() as u64 >= self.missing
            && let Some(next_len) = self.later_parts.next()
        {
            let (end, rest) = bytes.split_at(self.missing as usize);
            self.part.update(end);
            let next = RunningChecksum::new(self.stated.algorithm);
            let part = std::mem::replace(&mut self.part, next);
            self.earlier_parts.update(&part.finish());
            (bytes, self.missing) = (rest, next_len);
        }
        self.part.update(bytes);
        self.missing = self.missing.saturating_sub(bytes.len() as u64);
    }

    pub fn finish(mut self) -> Result<(), Failure> {
        let mut found = Checksum::full(self.stated.algorithm, self.part.finish());
        if self.stated.parts > 0 {
            self.earlier_parts.update(&found.value);
            found.value = self.earlier_parts.finish();
            (found.kind, found.parts) = (ChecksumKind::Composite, self.stated.parts);
        }
        let (name, found, expected) = (found.algorithm.name(), found.text(), self.stated.text);
        if found == expected {
            return Ok(());
        }
        let what = format!("the download is corrupt: its {name} is {found}, expected {expected}");
        Err(Failure::new(Exit::Failure, what))
    }
}
