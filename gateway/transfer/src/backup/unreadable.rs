//! Tells an unreadable backup file, which is damage, from one that cannot be read now. Pure.
//!
//! Always true: a failure of the network, a shortage on this machine, an archived file, or a store
//! that refuses downloads in general is never damage.
//!
//! Elsewhere: the requests that gather the evidence (`bucket`).

use std::io;

use minikv_service::outbound::retry::Transient;
use rustix::io::Errno;

use super::destination::Listing;
use minikv_client::exit::{Exit, Failure, FailureKind};

/// Objects of these classes must be retrieved before they can be read, and a retrieved copy expires.
pub(crate) const ARCHIVE_CLASSES: [&str; 2] = ["GLACIER", "DEEP_ARCHIVE"];
pub(crate) const RETRIEVE: &str = "retrieve the archived files with the provider's RestoreObject before a restore or verification, and exclude this destination from rules that archive objects";
/// A failed disk of the store may hold several of the files that are compared.
const MAX_COMPARED: usize = 8;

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

/// Whether a store's refusal to return an object may be about that object alone. Backblaze B2 also
/// reports its download cap as `AccessDenied`. Other codes concern a key, an account or a storage class.
pub(crate) fn may_be_damage(failure: &Failure) -> bool {
    let code = failure.code.as_deref();
    let is_internal = failure.retry == Some(Transient::Internal) && code != Some("RequestTimeout");
    is_internal || code == Some("AccessDenied")
}

pub(crate) fn is_archived(failure: &Failure) -> bool {
    failure.code.as_deref() == Some("InvalidObjectState")
}

/// Whether reading further files of the destination is pointless for now.
pub(crate) fn blocks_all_reads(failure: &Failure) -> bool {
    failure.exit == Exit::Unavailable || failure.kind == FailureKind::DownloadsRefused
}

/// The failure for a file that is not known to be damaged.
pub(crate) fn not_readable_now(file: &str, mut failure: Failure) -> Failure {
    if is_archived(&failure) {
        failure.what = format!("{file} of the backup is archived: {}", failure.what);
        return failure.fix(RETRIEVE);
    }
    if failure.exit == Exit::NotFound {
        failure.exit = Exit::Unavailable;
    }
    if may_be_damage(&failure) {
        failure.kind = FailureKind::DownloadsRefused;
    }
    failure.what = format!("cannot download {file} of the backup now: {}", failure.what);
    failure.fix.get_or_insert_with(|| {
        "the file may be intact; check the store, its download limits and the key's permissions, and try again".to_owned()
    });
    failure
}

/// The files that a healthy store would serve like `file`: those of its kind if there are any.
pub(crate) fn comparable_files<'a>(file: &str, listing: &'a Listing) -> Vec<&'a str> {
    let is_usable =
        |name: &str, len: u64| name != file && len > 0 && !listing.archived.contains(name);
    let is_alike = |name: &str| name.rsplit('.').next() == file.rsplit('.').next();
    let mut others: Vec<_> = listing
        .files
        .iter()
        .filter(|(name, len)| is_usable(name, **len))
        .collect();
    if others.iter().any(|(name, _)| is_alike(name)) {
        others.retain(|(name, _)| is_alike(name));
    }
    others.sort_by_key(|(_, len)| std::cmp::Reverse(**len));
    others
        .into_iter()
        .take(MAX_COMPARED)
        .map(|(name, _)| name.as_str())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bad_sector_is_damage_but_a_lost_file_server_is_not() {
        for code in [Errno::IO, Errno::BADMSG, Errno::ISDIR] {
            assert!(is_file_error(&io::Error::from(code)), "{code}");
        }
        for code in [Errno::TIMEDOUT, Errno::STALE, Errno::NOTCONN, Errno::MFILE] {
            assert!(!is_file_error(&io::Error::from(code)), "{code}");
        }
    }
}
