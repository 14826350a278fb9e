//! How many node and zone failures a group or a pack survives.

use std::collections::BTreeMap;

use minikv_proto::entry::Domains;

/// The number of nodes, and of zones, that may fail together.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Tolerance {
    pub nodes: usize,
    pub zones: usize,
}

/// How many domains may fail, whichever they are, before more than `spare` of these items are lost.
pub fn survivable<K: Ord>(domains: impl IntoIterator<Item = K>, spare: usize) -> usize {
    let mut counts: BTreeMap<K, usize> = BTreeMap::new();
    for domain in domains {
        *counts.entry(domain).or_default() += 1;
    }
    let mut counts: Vec<usize> = counts.into_values().collect();
    counts.sort_unstable_by(|a, b| b.cmp(a));
    let mut lost = 0;
    let survived = counts.into_iter().take_while(|count| {
        lost += count;
        lost <= spare
    });
    survived.count()
}

impl Tolerance {
    fn of(items: &[Domains], spare: usize) -> Tolerance {
        Tolerance {
            nodes: survivable(items.iter().map(|item| item.node), spare),
            zones: survivable(items.iter().map(|item| &item.zone), spare),
        }
    }

    /// What the packs of a group with these members must survive. Two members have no quorum after a
    /// failure, but they still have the data.
    pub fn of_group(members: &[Domains]) -> Tolerance {
        let spare = match members.len() {
            2 => 1,
            count => count.saturating_sub(1) / 2,
        };
        Tolerance::of(members, spare)
    }

    /// What a pack with fragments on these drives survives.
    pub fn of_pack(drives: &[Domains], parity: usize) -> Tolerance {
        Tolerance::of(drives, parity)
    }

    pub fn covers(self, needed: Tolerance) -> bool {
        self.nodes >= needed.nodes && self.zones >= needed.zones
    }

    /// The lower of each number.
    pub fn lower(self, other: Tolerance) -> Tolerance {
        Tolerance {
            nodes: self.nodes.min(other.nodes),
            zones: self.zones.min(other.zones),
        }
    }

    /// The higher of each number.
    pub fn higher(self, other: Tolerance) -> Tolerance {
        Tolerance {
            nodes: self.nodes.max(other.nodes),
            zones: self.zones.max(other.zones),
        }
    }
}
