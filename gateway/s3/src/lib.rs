//! The S3 wire protocol.
//!
//! ```text
//!   request -> front       checks headers, verifies the signature, removes the body's framing
//!           -> s3s         finds the operation, parses its query and XML
//!           -> wire        translates s3s's types from and to those of ops, a file for each kind of call
//!           -> ops         executes the call
//!           -> error       errors as S3's codes and XML, request ids
//! ```
//! s3s receives only what it needs to identify the operation and parse its query and XML.
//! Signatures, framing, headers, bodies and errors are handled here: see
//! `docs/internals/decisions/own-signatures.md`.

mod access;
mod access_log_config;
pub mod access_log_format;
mod access_log_record;
mod acl;
mod attributes;
pub mod audited;
pub mod aws_chunked;
mod bucket_encryption;
mod buckets;
mod call;
mod conditions;
mod control;
pub mod copy_source;
mod cors;
mod encryption;
pub mod error;
mod fast_path;
pub mod form_body;
mod front;
pub mod header_rules;
mod headers;
pub mod host;
mod import;
pub mod inputs;
mod labels;
mod leading_slash;
mod lifecycle;
mod listen;
mod listings;
mod lock;
pub mod long_copy;
mod metering;
mod minio;
pub mod minio_admin;
mod notification;
mod objects;
mod part_list;
mod policy;
mod post_object;
mod replication;
pub mod reply_body;
pub mod request_body;
pub mod request_id;
pub mod request_xml;
pub mod route;
mod route_table;
pub mod service;
mod snapshot_errors;
mod sts;
mod tagging;
mod unconfigured;
mod uploads;
pub mod website;
mod website_config;
mod wire;
mod xml;

pub use lifecycle::parse_lifecycle;

/// The operation name (`PutObject`), stored as a response extension for metrics and logs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ApiName(pub &'static str);
