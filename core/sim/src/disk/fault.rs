//! Planned faults of a simulated disk.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rand::Rng;
use rand::rngs::SmallRng;
use rustix::io::Errno;

/// Kinds of numbered operations.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum OpKind {
    /// Creation of a file.
    Create,
    /// One operation for each directory.
    MakeDir,
    Remove,
    Rename,
    Write,
    /// fdatasync.
    Sync,
    /// fsync of a directory.
    SyncDir,
    Allocate,
    SetLen,
    /// Numbered only after `count_reads(true)`.
    Read,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Op {
    /// The operation's number, counted from 0.
    pub number: u64,
    pub kind: OpKind,
    /// The path that the operation acts on. For a rename, this is the new path.
    pub path: Arc<Path>,
    /// Offset of a read or write; the new length for `Allocate` and `SetLen`; else 0.
    pub at: u64,
    /// Bytes of a read or write; else 0.
    pub len: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fault {
    /// The operation fails with EIO and does nothing. After a failed sync the bytes stay readable, but no later sync
    /// makes them durable unless they are written again.
    Eio,
    /// The operation fails with ENOSPC and does nothing. For a sync see `Eio`.
    Enospc,
    /// Only this many bytes are written, and the write fails with ENOSPC.
    Partial(u64),
    /// The operation returns `Ok` and does nothing, as a lying device would. Not for reads.
    Lost,
    /// Flips one bit, given by the byte offset within the read or write and the bit number.
    FlipBit(u64, u8),
    /// The read or write goes to a position shifted by this many bytes.
    Misdirect(i64),
    /// The operation takes this long. Only in a simulation, and only for operations that are futures.
    Delay(Duration),
    /// The operation blocks until `release_hangs`. Only for operations that are futures.
    Hang,
}

/// The minimum and maximum duration of operations. Applies only in a simulation, which has a
/// virtual clock.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Latency {
    pub write: (Duration, Duration),
    /// For files and directories.
    pub sync: (Duration, Duration),
}

/// Faults that have not happened yet.
#[derive(Clone, Default)]
pub(super) struct FaultPlan {
    numbered: BTreeMap<u64, Fault>,
    next: Vec<(OpKind, Option<String>, Fault)>,
    rates: Vec<(OpKind, u32, Fault)>,
    pub(super) latency: Latency,
    /// The write rate limit. If 0, writes take only their latency.
    pub(super) bytes_per_second: u32,
}

impl FaultPlan {
    pub(super) fn at(&mut self, number: u64, fault: Fault) {
        self.numbered.insert(number, fault);
    }

    pub(super) fn next(&mut self, kind: OpKind, path: Option<String>, fault: Fault) {
        self.next.push((kind, path, fault));
    }

    pub(super) fn rate(&mut self, kind: OpKind, per_million: u32, fault: Fault) {
        self.rates.push((kind, per_million, fault));
    }

    pub(super) fn clear(&mut self) {
        *self = FaultPlan {
            latency: self.latency,
            bytes_per_second: self.bytes_per_second,
            ..FaultPlan::default()
        };
    }

    /// Takes the fault of this operation, if it has one.
    pub(super) fn take(&mut self, op: &Op, rng: &mut SmallRng) -> Option<Fault> {
        if let Some(fault) = self.numbered.remove(&op.number) {
            return Some(fault);
        }
        let kind = op.kind;
        let fits = |wanted: &Option<String>| match wanted {
            Some(part) => op.path.to_string_lossy().contains(part.as_str()),
            None => true,
        };
        let mut next = self.next.iter();
        if let Some(at) = next.position(|(wanted, part, _)| *wanted == kind && fits(part)) {
            return Some(self.next.remove(at).2);
        }
        // Without rates no random number is drawn, so that existing seeds keep their results.
        let hit = |rng: &mut SmallRng, per_million: u32| rng.next_u32() % 1_000_000 < per_million;
        let rates = self.rates.iter().filter(|(wanted, ..)| *wanted == kind);
        rates.fold(None, |fault, (_, rate, this)| {
            if hit(rng, *rate) {
                fault.or(Some(*this))
            } else {
                fault
            }
        })
    }

    /// How long an operation takes.
    pub(super) fn delay_of(&self, op: &Op, rng: &mut SmallRng) -> Duration {
        let latency = self.latency_of(op.kind, rng);
        match (op.kind, self.bytes_per_second) {
            (OpKind::Write, 1..) => latency + Duration::from_secs(op.len) / self.bytes_per_second,
            _ => latency,
        }
    }

    fn latency_of(&self, kind: OpKind, rng: &mut SmallRng) -> Duration {
        let (least, most) = match kind {
            OpKind::Write => self.latency.write,
            OpKind::Sync | OpKind::SyncDir => self.latency.sync,
            _ => return Duration::ZERO,
        };
        let span = u64::try_from(most.saturating_sub(least).as_nanos()).unwrap_or(u64::MAX);
        if span == 0 {
            least
        } else {
            least + Duration::from_nanos(rng.next_u64() % span)
        }
    }
}

impl Fault {
    pub(super) fn errno(self) -> Errno {
        if self == Fault::Enospc {
            Errno::NOSPC
        } else {
            Errno::IO
        }
    }
}

/// The first bytes of a write.
pub(super) fn first_bytes(parts: &[Bytes], count: u64) -> Vec<Bytes> {
    let mut left = usize::try_from(count).unwrap_or(usize::MAX);
    let mut taken = Vec::new();
    for part in parts {
        let now = part.slice(..part.len().min(left));
        left -= now.len();
        taken.push(now);
    }
    taken
}

/// Returns the bytes of a write with one bit flipped.
pub(super) fn flipped(parts: &[Bytes], byte: u64, bit: u8) -> Vec<Bytes> {
    let mut whole = parts.concat();
    if let Some(byte) = usize::try_from(byte)
        .ok()
        .and_then(|byte| whole.get_mut(byte))
    {
        *byte ^= 1 << (bit % 8);
    }
    vec![Bytes::from(whole)]
}
