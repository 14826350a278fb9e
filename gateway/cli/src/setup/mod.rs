//! The commands that set up clients and shells.

pub(crate) mod client_config;
pub(crate) mod completion;
pub(crate) mod env;
pub(crate) mod man;
pub(crate) mod server_profile;
