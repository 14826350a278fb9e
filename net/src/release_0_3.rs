//! The names that these types had in release 0.3.

#[deprecated(note = "use `JoinAdmission`")]
pub use crate::JoinAdmission as Admission;

#[deprecated(note = "use `PeerLink`")]
pub type Link = crate::PeerLink;
#[deprecated(note = "use `ClusterNetwork`")]
pub type Network = crate::ClusterNetwork;
