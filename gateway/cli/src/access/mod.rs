//! The commands that manage tenants, users, keys and policies.

pub(crate) mod access_key;
pub(crate) mod apply;
pub(crate) mod audit;
pub(crate) mod group;
pub(crate) mod identity;
pub(crate) mod idp;
pub(crate) mod login;
pub(crate) mod policy;
pub(crate) mod session;
pub(crate) mod tenant;
pub(crate) mod tenant_purge;
pub(crate) mod user;
pub(crate) mod whoami;
