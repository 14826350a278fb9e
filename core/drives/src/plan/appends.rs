//! Chooses the pack that a run is appended to.
//!
//! Always true:
//! * a run gets the scheme that packing would give it, on drives that all work and have space;
//! * the fullest pack comes first, so that packs fill up one after the other and stay few.

use minikv_base::ids::DriveId;
use minikv_cluster::pack::MAX_LEASES;
use minikv_state::packs::tolerance::Tolerance;
use minikv_state::read::{AppendState, AppendablePack, StoredPack};
use minikv_storage::erasure::Scheme;

use super::health::drive_of;
use super::space::{DriveSpace, PackRequest, SpaceUse, fragment_len};
use super::topology::DriveInfo;
use super::{garbage, scheme, tasks};

#[derive(PartialEq, Debug)]
pub(crate) enum PackChoice<'a> {
    Idle(&'a StoredPack),
    New(Scheme, Vec<DriveId>),
    /// The run may wait for a lease to end.
    AllLeased,
}

pub(crate) struct RunRequest {
    pub len: u64,
    pub needed: Tolerance,
    pub seed: u64,
}

/// `packs` are the appendable packs of the run's shard. One that `is_offered` is about to be leased.
/// `None` if the run must go to the log.
pub(crate) fn choose<'a>(
    space: &DriveSpace,
    packs: &'a [AppendablePack],
    is_offered: impl Fn(&StoredPack) -> bool,
    run: &RunRequest,
) -> Option<PackChoice<'a>> {
    let is_taken = |one: &&AppendablePack| one.lease.is_some() || is_offered(&one.pack);
    if packs.iter().filter(is_taken).count() >= MAX_LEASES {
        return Some(PackChoice::AllLeased);
    }
    let (topology, scheme) = (&space.topology, scheme::target(&space.topology)?);
    let available = space.available(SpaceUse::Tidying);
    let takes_run =
        |drive: &DriveInfo| drive.takes_fragments() && drive.free >= fragment_len(run.len, scheme);
    let is_usable = |pack: &&StoredPack| {
        let domains = tasks::domains_of(topology, pack);
        pack.layout.scheme == scheme
            && (0..scheme.width())
                .all(|slot| drive_of(&available, pack, slot).is_some_and(takes_run))
            && Tolerance::of_pack(&domains, scheme.parity()).covers(run.needed)
            && !tasks::is_hurt(topology, pack)
            && !(pack.row.sealed && garbage::is_emptying(pack))
    };
    let idle = packs
        .iter()
        .filter(|one| one.state == AppendState::Idle && !is_taken(one));
    let usable = idle.map(|one| &one.pack).filter(is_usable);
    let fullest = usable.max_by_key(|pack| pack.committed_blocks());
    fullest.map(PackChoice::Idle).or_else(|| {
        let request = PackRequest::for_append(run.len);
        let (scheme, drives) = space.place(&request, run.needed, run.seed)?;
        Some(PackChoice::New(scheme, drives))
    })
}
