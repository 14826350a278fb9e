//! Raft's timeouts on fast disks and networks. `pace` extends them on slow ones.

use std::time::Duration;

/// Each member picks a random timeout, up to 1.5 times as long.
pub(super) const ELECTION_TIMEOUT: Duration = Duration::from_millis(400);

pub(super) const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(150);
/// For this long after a heartbeat or a start, a follower votes for no node but its leader. openraft
/// uses the longest election timeout. Reads never rely on the lease.
pub(super) const LEADER_LEASE: Duration = Duration::from_millis(600);
/// A sleeping follower wakes at the first tick after this much silence. That is later than the next
/// node heartbeat, and earlier than its first campaign would be.
pub(crate) const LEADER_SILENCE: Duration = Duration::from_millis(700);
/// A leader without a quorum sends no heartbeats for this long, so that a majority of which it still reaches
/// some members can replace it. This must be at least the lease plus the longest election timeout.
pub(super) const QUIET_PERIOD: Duration = Duration::from_millis(1_500);
