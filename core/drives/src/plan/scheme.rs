//! Chooses the scheme of new packs.

use std::collections::BTreeMap;

use minikv_proto::row;
use minikv_state::packs::tolerance::Tolerance;
use minikv_storage::erasure::Scheme;

use super::placement::spread_over;
use super::topology::{DriveInfo, Topology};

/// The automatic schemes, best first. There are few of them, because every change converts all packs.
const AUTOMATIC: [(usize, usize); 11] = [
    (10, 4),
    (8, 4),
    (8, 3),
    (6, 3),
    (4, 2),
    (3, 2),
    (2, 2),
    (2, 1),
    (1, 2),
    (1, 1),
    (1, 0),
];

/// What the operator asked for.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum SchemeChoice {
    #[default]
    Auto,
    /// The widest scheme with this many parity fragments.
    Parity(usize),
    Fixed(Scheme),
}

impl SchemeChoice {
    pub fn of_row(choice: Option<row::SchemeChoice>) -> SchemeChoice {
        let choice = choice.unwrap_or_default();
        let fixed = choice
            .scheme
            .and_then(|scheme| Scheme::new(scheme.data as usize, scheme.parity as usize));
        match (fixed, choice.parity) {
            (Some(scheme), _) => SchemeChoice::Fixed(scheme),
            (None, Some(parity)) => SchemeChoice::Parity(parity as usize),
            (None, None) => SchemeChoice::Auto,
        }
    }

    pub fn to_row(self) -> row::SchemeChoice {
        let mut choice = row::SchemeChoice::default();
        match self {
            SchemeChoice::Auto => {}
            SchemeChoice::Parity(parity) => choice.parity = Some(parity as u32),
            SchemeChoice::Fixed(scheme) => {
                let (data, parity) = (scheme.data() as u32, scheme.parity() as u32);
                choice.scheme = Some(row::Scheme { data, parity });
            }
        }
        choice
    }
}

pub fn fits(scheme: Scheme, drives: &[&DriveInfo], needed: Tolerance) -> bool {
    drives.len() >= scheme.width() && spread_over(drives, scheme, needed).is_some()
}

/// The best automatic scheme for these drives.
pub fn automatic(drives: &[&DriveInfo], needed: Tolerance) -> Option<Scheme> {
    let listed = first_listed(drives, needed)?;
    if listed.parity() == AUTOMATIC[0].1 {
        return Some(listed);
    }
    let mut higher = (listed.parity() + 1..=earlier_parity(drives, needed)).rev();
    higher
        .find_map(|parity| widest(parity, drives, needed))
        .or(Some(listed))
}

/// A scheme other than the target whose packs are not converted: the `kept` one, or the listed one if
/// `automatic` has raised the parity. Those packs never had more, so an upgrade rewrites none of them.
pub(crate) fn tolerated(topology: &Topology) -> Option<Scheme> {
    let (drives, needed) = (topology.remaining(), topology.needed);
    let listed = first_listed(&drives, needed);
    let is_raised = topology.choice == SchemeChoice::Auto && automatic(&drives, needed) != listed;
    kept(topology).or(listed.filter(|_| is_raised))
}

/// The parity that packs may have had before the nodes joined that make them survive a node or a zone.
fn earlier_parity(drives: &[&DriveInfo], needed: Tolerance) -> usize {
    if needed.nodes == 0 {
        return 0;
    }
    let mut by_node: BTreeMap<u64, Vec<&DriveInfo>> = BTreeMap::new();
    for drive in drives {
        by_node.entry(drive.node).or_default().push(drive);
    }
    let largest = by_node
        .into_values()
        .max_by_key(Vec::len)
        .unwrap_or_default();
    let parity = |drives, needed| first_listed(drives, needed).map_or(0, |scheme| scheme.parity());
    let without_zones = parity(drives, Tolerance { zones: 0, ..needed });
    parity(&largest, Tolerance::default()).max(without_zones)
}

fn first_listed(drives: &[&DriveInfo], needed: Tolerance) -> Option<Scheme> {
    let mut schemes = AUTOMATIC
        .iter()
        .filter_map(|(data, parity)| Scheme::new(*data, *parity));
    schemes.find(|scheme| {
        // A fourth parity fragment is worth its cost if the pack then survives a node and a drive,
        // or if the overhead stays as low as that of 8+3.
        let tested = match (scheme.parity(), needed.nodes) {
            (4, 0) if scheme.data() == 8 => None,
            (4, 1..) => Scheme::new(scheme.data() + 1, 3),
            _ => Some(*scheme),
        };
        tested.is_some_and(|tested| fits(tested, drives, needed))
    })
}

/// The widest scheme with this parity that fits.
pub(crate) fn widest(parity: usize, drives: &[&DriveInfo], needed: Tolerance) -> Option<Scheme> {
    let mut schemes = (1..=Scheme::MAX_DATA)
        .rev()
        .filter_map(|data| Scheme::new(data, parity));
    schemes.find(|scheme| fits(*scheme, drives, needed))
}

/// The scheme that the operator's choice gives on these drives.
pub(crate) fn chosen_for(topology: &Topology, drives: &[&DriveInfo]) -> Option<Scheme> {
    let needed = topology.needed;
    match topology.choice {
        SchemeChoice::Auto => automatic(drives, needed),
        SchemeChoice::Parity(parity) => widest(parity, drives, needed),
        SchemeChoice::Fixed(scheme) => Some(scheme).filter(|scheme| fits(*scheme, drives, needed)),
    }
}

/// The scheme that all packs should have. `None` if the drives cannot hold the chosen one.
///
/// A failure changes it only if it does not fit without the lost drives, and never to a scheme without
/// parity: if the other drives can hold nothing better, it stays, and packs wait for a replacement.
pub fn target(topology: &Topology) -> Option<Scheme> {
    let (usual, remaining) = (
        chosen_for(topology, &topology.counted()),
        topology.remaining(),
    );
    usual
        .filter(|scheme| fits(*scheme, &remaining, topology.needed))
        .or_else(|| chosen_for(topology, &remaining).filter(|scheme| scheme.parity() > 0))
        .or(usual)
}

/// The scheme from before a failure, if its packs still have as many spare fragments as a conversion
/// would give them. Packs that must survive the loss of a node are always converted.
pub(super) fn kept(topology: &Topology) -> Option<Scheme> {
    let counted = topology.counted();
    let lost = counted.len().saturating_sub(topology.remaining().len());
    if lost == 0 || topology.needed.nodes > 0 {
        return None;
    }
    let parity = target(topology)?.parity();
    chosen_for(topology, &counted).filter(|usual| usual.parity() >= parity + lost)
}

/// The target scheme, if enough drives work to write it.
pub(crate) fn writable(topology: &Topology) -> Option<Scheme> {
    target(topology).filter(|scheme| fits(*scheme, &topology.working(), topology.needed))
}

/// Whether an outage has left working drives on too few nodes for any pack.
pub(crate) fn waits_for_a_node(topology: &Topology) -> bool {
    topology.needed.nodes > 0
        && first_listed(&topology.working(), topology.needed).is_none()
        && target(topology).is_some()
}

/// This scheme, and then those with the same parity and fewer data fragments.
pub(crate) fn and_narrower(scheme: Scheme) -> impl Iterator<Item = Scheme> {
    let data = (1..=scheme.data()).rev();
    data.filter_map(move |data| Scheme::new(data, scheme.parity()))
}

/// The scheme for data that cannot wait, when too few drives can take the target scheme. It keeps as
/// much of the target's parity as the working drives can hold, so a lack of space never lowers it.
/// Such packs are converted later.
pub fn fallback(topology: &Topology, with_space: &[&DriveInfo]) -> Option<Scheme> {
    let (mut working, needed) = (topology.counted(), topology.needed);
    let wanted = target(topology).or_else(|| automatic(&working, needed))?;
    working.retain(|drive| drive.takes_fragments());
    let mut parities = (1..=wanted.parity()).rev();
    let parity = parities.find(|parity| widest(*parity, &working, needed).is_some())?;
    widest(parity, with_space, needed)
}

/// Explains why the drives cannot hold the chosen scheme, or returns `None` if they can.
pub fn why_not(topology: &Topology) -> Option<String> {
    if target(topology).is_some() {
        return None;
    }
    let (drives, needed) = (topology.counted(), topology.needed);
    let (wanted, parity) = match topology.choice {
        SchemeChoice::Auto => ("any scheme".to_owned(), None),
        SchemeChoice::Parity(parity) => (format!("{parity} parity fragments"), Some(parity)),
        SchemeChoice::Fixed(scheme) => (format!("the scheme {scheme}"), Some(scheme.parity())),
    };
    let mut nodes: Vec<u64> = drives.iter().map(|drive| drive.node).collect();
    nodes.sort_unstable();
    nodes.dedup();
    let plural =
        |count: usize, noun: &str| format!("{count} {noun}{}", if count == 1 { "" } else { "s" });
    let mut why = format!(
        "{} on {} cannot hold {wanted}",
        plural(drives.len(), "drive"),
        plural(nodes.len(), "node")
    );
    if needed.nodes > 0 {
        why += &format!(" and survive the loss of {}", plural(needed.nodes, "node"));
    }
    if needed.zones > 0 {
        why += &format!(" or {}", plural(needed.zones, "zone"));
    }
    let largest = parity.and_then(|parity| widest(parity, &drives, needed));
    Some(match largest.or_else(|| automatic(&drives, needed)) {
        Some(largest) => format!("{why}; the largest scheme that fits is {largest}"),
        None if needed.nodes > 0 => format!("{why}; add drives to more nodes"),
        None => format!("{why}; add a drive"),
    })
}
