//! Tells an unreadable backup file, which is damage, from a destination that is offline. Pure.
//!
//! Always true: a failure of the network, or a shortage on this machine, is never damage.

use std::io;

use minikv_service::outbound::retry::Transient;
use rustix::io::Errno;

use minikv_client::exit::{Exit, Failure};

/// The errors of a network file system or of this process. They say nothing about a file.
const TRANSIENT: [Errno; 17] = [
    Errno::AGAIN,
    Errno::BUSY,
    Errno::CONNABORTED,
    Errno::CONNREFUSED,
    Errno::CONNRESET,
    Errno::HOSTDOWN,
    Errno::HOSTUNREACH,
    Errno::INTR,
    Errno::MFILE,
    Errno::NETDOWN,
    Errno::NETRESET,
    Errno::NETUNREACH,
    Errno::NFILE,
    Errno::NOMEM,
    Errno::NOTCONN,
    Errno::STALE,
    Errno::TIMEDOUT,
];

/// Whether an error in reading a file would recur. File systems report corruption with many codes.
pub(crate) fn is_file_error(cause: &io::Error) -> bool {
    Errno::from_io_error(cause).is_some_and(|code| !TRANSIENT.contains(&code))
}

/// Whether a store has refused to return an object. That is damage if it serves other requests.
pub(crate) fn is_refusal(failure: &Failure) -> bool {
    let code = failure.code.as_deref();
    let is_internal = failure.retry == Some(Transient::Internal) && code != Some("RequestTimeout");
    is_internal || (failure.exit == Exit::Denied && code.is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bad_sector_is_damage_but_a_lost_file_server_is_not() {
        for code in [Errno::IO, Errno::ACCESS, Errno::BADMSG, Errno::ISDIR] {
            assert!(is_file_error(&io::Error::from(code)), "{code}");
        }
        for code in [Errno::TIMEDOUT, Errno::STALE, Errno::NOTCONN, Errno::MFILE] {
            assert!(!is_file_error(&io::Error::from(code)), "{code}");
        }
    }
}
