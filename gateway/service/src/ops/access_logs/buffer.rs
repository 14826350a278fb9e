//! Buffers access log lines until they are written as objects.
//!
//! Always true: at most `MAX_BYTES` of lines are in memory, including those being written. Lines
//! that do not fit are dropped.

use std::collections::BTreeMap;
use std::sync::Arc;

use minikv_base::env::memory;
use minikv_model::auth::principal::Principal;
use minikv_model::auth::request_buckets::LoggedBucket;

const MAX_BYTES: usize = 32 << 20;
/// A file that reaches this size is written early.
const FULL: usize = 4 << 20;
/// How long a file collects lines.
const PERIOD_MS: u64 = 60_000;
/// Limits and wait time for lines whose bucket is not resolved yet. These lines have a separate
/// budget because any client can generate them.
const MAX_UNFOUND: usize = 1_000;
const MAX_UNFOUND_BYTES: usize = 1 << 20;
const UNFOUND_MS: u64 = 10_000;

/// The contents of one log object: lines for a single bucket.
#[derive(Debug)]
pub struct File {
    pub bucket: Arc<LoggedBucket>,
    /// When its first request arrived, in seconds since 1970.
    pub events: u64,
    pub lines: u64,
    pub text: String,
    due_ms: u64,
}

/// A request that was rejected before its bucket was looked up. Whether the bucket has logging
/// enabled is checked later, in a batch.
#[derive(Debug)]
pub(crate) struct UnresolvedLine {
    /// The bucket name as the caller gave it.
    pub bucket: String,
    /// The caller, if the signature was valid.
    pub who: Option<Arc<Principal>>,
    /// The access key in the request, if the signature was invalid.
    pub claimed: Option<String>,
    pub event: u64,
    pub line: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BufferOutcome {
    /// Appended to an existing file.
    Further,
    /// The line was added, and the next due time may have changed.
    First,
    /// Dropped because the buffer is full.
    Lost,
}

#[derive(Default)]
pub(crate) struct AccessLogBuffer {
    growing: BTreeMap<(Arc<LoggedBucket>, u64), File>,
    full: Vec<File>,
    unfound: Vec<UnresolvedLine>,
    unfound_due_ms: u64,
    unfound_bytes: usize,
    bytes: usize,
}

impl AccessLogBuffer {
    /// `event` is the request's arrival time in seconds since 1970. `line` omits the first two
    /// fields, which identify the bucket.
    pub fn add(
        &mut self,
        bucket: &Arc<LoggedBucket>,
        event: u64,
        line: &str,
        now_ms: u64,
    ) -> BufferOutcome {
        let len = bucket.owner.len() + bucket.name.len() + line.len() + 3;
        if self.bytes + len > memory::scaled(MAX_BYTES).max(2 * FULL) {
            return BufferOutcome::Lost;
        }
        self.bytes += len;
        let id = (bucket.clone(), bucket.logging.part(event));
        let file = self.growing.entry(id).or_insert_with(|| File {
            bucket: bucket.clone(),
            events: event,
            lines: 0,
            text: String::new(),
            due_ms: now_ms + PERIOD_MS,
        });
        for part in [bucket.owner.as_str(), " ", &bucket.name, " ", line, "\n"] {
            file.text.push_str(part);
        }
        file.lines += 1;
        let is_first = file.lines == 1;
        if file.text.len() >= FULL {
            let id = (bucket.clone(), bucket.logging.part(event));
            let full = self.growing.remove(&id);
            self.full
                .extend(full.map(|file| File { due_ms: 0, ..file }));
            return BufferOutcome::First;
        }
        match is_first {
            true => BufferOutcome::First,
            false => BufferOutcome::Further,
        }
    }

    pub(crate) fn takes_unfound(&self) -> bool {
        self.unfound.len() < MAX_UNFOUND
    }

    pub(crate) fn add_unfound(&mut self, unfound: UnresolvedLine, now_ms: u64) -> BufferOutcome {
        let bytes = self.unfound_bytes + unfound.line.len();
        if !self.takes_unfound() || bytes > MAX_UNFOUND_BYTES {
            return BufferOutcome::Lost;
        }
        self.unfound_bytes = bytes;
        self.unfound.push(unfound);
        if self.unfound.len() > 1 {
            return BufferOutcome::Further;
        }
        self.unfound_due_ms = now_ms + UNFOUND_MS;
        BufferOutcome::First
    }

    /// Takes the lines whose buckets are due to be looked up. With `all`, takes them even if they
    /// are not due.
    pub(crate) fn take_unfound(&mut self, now_ms: u64, all: bool) -> Vec<UnresolvedLine> {
        if !all && now_ms < self.unfound_due_ms {
            return Vec::new();
        }
        self.unfound_bytes = 0;
        std::mem::take(&mut self.unfound)
    }

    /// Requeues a file that could not be written.
    pub fn put_back(&mut self, file: File, due_ms: u64) {
        self.full.push(File { due_ms, ..file });
    }

    pub fn is_empty(&self) -> bool {
        self.growing.is_empty() && self.full.is_empty() && self.unfound.is_empty()
    }

    /// Takes the files that are due. Call `written` afterward to free their buffer space.
    pub fn take_due(&mut self, now_ms: u64, all: bool) -> Vec<File> {
        let is_due = |file: &mut File| all || file.due_ms <= now_ms;
        let mut due: Vec<File> = self.full.extract_if(.., is_due).collect();
        let is_due = |_: &(Arc<LoggedBucket>, u64), file: &mut File| all || file.due_ms <= now_ms;
        due.extend(self.growing.extract_if(.., is_due).map(|(_, file)| file));
        due
    }

    /// Frees the buffer space of a file.
    pub fn written(&mut self, bytes: usize) {
        self.bytes -= bytes;
    }

    /// The next due time, in ms since 1970.
    pub(crate) fn next_ms(&self) -> Option<u64> {
        let unfound = (!self.unfound.is_empty()).then_some(self.unfound_due_ms);
        let files = self.growing.values().chain(&self.full);
        let files = files.map(|file| file.due_ms);
        files.chain(unfound).min()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use minikv_base::ids::TenantId;
    use minikv_model::object::bucket_logging::{BucketLogging, LogKeys};

    use super::*;

    fn bucket(name: &str, keys: LogKeys) -> Arc<LoggedBucket> {
        Arc::new(LoggedBucket {
            name: name.into(),
            owner: "alice".into(),
            tenant: TenantId(1),
            own_names: None,
            logging: BucketLogging {
                target: "logs".into(),
                prefix: String::new(),
                keys,
            },
        })
    }

    #[test]
    fn bucket_gets_one_log_object_per_minute() {
        let mut all = AccessLogBuffer::default();
        let (photos, music) = (
            bucket("photos", LogKeys::Unsaid),
            bucket("music", LogKeys::Unsaid),
        );
        assert_eq!(all.next_ms(), None);
        assert_eq!(all.add(&photos, 1, "one", 1_000), BufferOutcome::First);
        assert_eq!(
            all.add(&photos, 90_000, "two", 30_000),
            BufferOutcome::Further
        );
        assert_eq!(all.add(&music, 30, "three", 30_000), BufferOutcome::First);
        assert_eq!(all.next_ms(), Some(61_000));
        assert!(all.take_due(60_999, false).is_empty());
        let due = all.take_due(61_000, false);
        assert_eq!(due.len(), 1);
        assert_eq!(due[0].text, "alice photos one\nalice photos two\n");
        assert_eq!((due[0].lines, due[0].events), (2, 1));
        assert_eq!(all.take_due(0, true).len(), 1, "at the end");
        assert_eq!(all.next_ms(), None);
    }

    #[test]
    fn event_time_partitioning_gives_each_day_its_own_objects() {
        let mut all = AccessLogBuffer::default();
        let photos = bucket("photos", LogKeys::ByEventTime);
        all.add(&photos, 86_399, "late", 0);
        all.add(&photos, 86_400, "early", 0);
        assert_eq!(all.take_due(0, true).len(), 2);
    }

    /// A store that rejects all writes must not exhaust memory.
    #[test]
    fn memory_is_bounded_and_excess_lines_are_dropped() {
        let mut all = AccessLogBuffer::default();
        let photos = bucket("photos", LogKeys::Unsaid);
        let line = "x".repeat(1 << 20);
        let mut added = 0;
        while all.add(&photos, 0, &line, 0) != BufferOutcome::Lost {
            added += 1;
        }
        assert_eq!(added, 31);
        assert_eq!(all.next_ms(), Some(0), "a full file does not wait");
        let due = all.take_due(0, false);
        assert!(due.iter().all(|file| file.text.len() < FULL + (2 << 20)));
        assert_eq!(
            all.add(&photos, 0, &line, 0),
            BufferOutcome::Lost,
            "still being written"
        );
        all.written(due[0].text.len());
        assert_ne!(all.add(&photos, 0, &line, 0), BufferOutcome::Lost);
    }

    /// Anyone can send requests with an invalid signature.
    #[test]
    fn lines_for_rejected_requests_are_delayed_and_limited() {
        let mut all = AccessLogBuffer::default();
        let unfound = || UnresolvedLine {
            bucket: "photos".into(),
            who: None,
            claimed: None,
            event: 0,
            line: "x".into(),
        };
        assert_eq!(all.add_unfound(unfound(), 0), BufferOutcome::First);
        for _ in 1..MAX_UNFOUND {
            assert_eq!(all.add_unfound(unfound(), 5), BufferOutcome::Further);
        }
        assert_eq!(all.add_unfound(unfound(), 5), BufferOutcome::Lost);
        assert!(all.take_unfound(UNFOUND_MS - 1, false).is_empty());
        assert_eq!(all.take_unfound(UNFOUND_MS, false).len(), MAX_UNFOUND);
        assert_eq!((all.unfound_bytes, all.bytes), (0, 0));
        let long = || UnresolvedLine {
            line: "x".repeat(MAX_UNFOUND_BYTES / 2),
            ..unfound()
        };
        assert_eq!(all.add_unfound(long(), 0), BufferOutcome::First);
        assert_eq!(all.add_unfound(long(), 0), BufferOutcome::Further);
        assert_eq!(all.add_unfound(unfound(), 0), BufferOutcome::Lost);
        let photos = bucket("photos", LogKeys::Unsaid);
        assert_ne!(
            all.add(&photos, 0, "x", 0),
            BufferOutcome::Lost,
            "resolved lines have a separate budget"
        );
    }

    /// An unavailable target does not delay other logs.
    #[test]
    fn requeued_file_waits_until_it_is_due() {
        let mut all = AccessLogBuffer::default();
        all.add(&bucket("photos", LogKeys::Unsaid), 1, "one", 0);
        let file = all.take_due(0, true).pop().unwrap();
        all.put_back(file, 5_000);
        assert!(all.take_due(4_999, false).is_empty() && !all.is_empty());
        assert_eq!(all.next_ms(), Some(5_000));
        assert_eq!(all.take_due(5_000, false).len(), 1);
        assert!(all.is_empty());
    }
}
