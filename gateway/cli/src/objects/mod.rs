//! The commands that list, read, write and delete objects.

pub(crate) mod copy;
pub(crate) mod delete;
pub(crate) mod get;
pub(crate) mod ls;
pub(crate) mod multipart;
pub(crate) mod object_listing;
pub(crate) mod partial_file;
pub(crate) mod put;
pub(crate) mod share;
pub(crate) mod stat;
pub(crate) mod upload;
