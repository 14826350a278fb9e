//! The kinds of clients that a simulation can have (`simulate --clients`).

use std::collections::BTreeSet;
use std::str::FromStr;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ClientKind {
    /// Write, read and list objects, and write pairs of keys in transactions: `clients`.
    Objects,
    /// Write and delete versions of a key: `versions`.
    Versions,
    /// Create, change and delete buckets: `buckets`.
    Buckets,
    /// Keep buckets full while their limits change: `limits`.
    Limits,
    /// Hold locks with TTLs: `locks`.
    Locks,
    /// Repeat each write with one request ID: `repeats`.
    Repeats,
    /// Follow the change feed: `watchers`.
    Watchers,
    /// Start uploads and finish them late or never: `abandoned_uploads`.
    AbandonedUploads,
    /// After the faults, slowly read objects while they are overwritten or deleted: `downloads`.
    Downloads,
}

pub(super) const ALL: [(&str, ClientKind); 9] = [
    ("objects", ClientKind::Objects),
    ("versions", ClientKind::Versions),
    ("buckets", ClientKind::Buckets),
    ("limits", ClientKind::Limits),
    ("locks", ClientKind::Locks),
    ("repeats", ClientKind::Repeats),
    ("watchers", ClientKind::Watchers),
    ("quitters", ClientKind::AbandonedUploads),
    ("downloads", ClientKind::Downloads),
];

/// The enabled kinds.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClientKinds(pub(super) BTreeSet<ClientKind>);

impl ClientKinds {
    pub fn all() -> ClientKinds {
        ClientKinds(ALL.iter().map(|(_, kind)| *kind).collect())
    }

    pub fn has(&self, kind: ClientKind) -> bool {
        self.0.contains(&kind)
    }
}

impl FromStr for ClientKinds {
    type Err = String;

    /// Parses `all` or a comma-separated list of names.
    fn from_str(names: &str) -> Result<ClientKinds, String> {
        if names == "all" {
            return Ok(ClientKinds::all());
        }
        let kind = |name: &str| {
            let known = ALL.iter().find(|(known, _)| *known == name);
            known.map(|(_, kind)| *kind).ok_or_else(|| {
                let names: Vec<&str> = ALL.iter().map(|(name, _)| *name).collect();
                format!(
                    "unknown client kind {name}; valid kinds are {}",
                    names.join(", ")
                )
            })
        };
        names
            .split(',')
            .map(kind)
            .collect::<Result<_, _>>()
            .map(ClientKinds)
    }
}
