//! The released names of renamed types. They keep programs that use them compiling.

#[deprecated(note = "use `JoinAdmission`")]
pub use crate::JoinAdmission as Admission;

#[deprecated(note = "use `PeerLink`")]
pub type Link = crate::PeerLink;
#[deprecated(note = "use `ClusterNetwork`")]
pub type Network = crate::ClusterNetwork;
