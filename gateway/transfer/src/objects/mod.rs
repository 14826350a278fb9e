//! The commands that list, read, write and delete objects.

mod condition;
pub mod copy;
pub mod delete;
pub(crate) mod download;
mod download_check;
pub mod get;
pub mod ls;
pub(crate) mod multipart;
pub(crate) mod object_listing;
pub(crate) mod partial_file;
pub mod put;
pub mod share;
pub mod stat;
pub mod upload;
