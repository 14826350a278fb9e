//! Facts about the machine. A simulated machine has no NTP client and only the loopback address.
#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "the one place that inspects the real machine"
)]

use std::io::ErrorKind;
use std::net::{IpAddr, UdpSocket};
use std::time::UNIX_EPOCH;

use super::sim;

/// systemd-timesyncd touches this file at every synchronization.
const SYNCHRONIZED: &str = "/run/systemd/timesync/synchronized";

/// When NTP last synchronized the wall clock, in milliseconds since 1970. `None` if unknown.
pub fn ntp_synchronized_ms() -> Option<u64> {
    if sim::active() {
        return None;
    }
    let modified = std::fs::metadata(SYNCHRONIZED).ok()?.modified().ok()?;
    u64::try_from(modified.duration_since(UNIX_EPOCH).ok()?.as_millis()).ok()
}

/// Whether the address is known not to belong to this machine. Sends nothing.
pub fn is_other_host(address: IpAddr) -> bool {
    let address = address.to_canonical();
    let cannot_bind = || {
        UdpSocket::bind((address, 0))
            .is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable)
    };
    !address.is_loopback() && (sim::active() || cannot_bind())
}
