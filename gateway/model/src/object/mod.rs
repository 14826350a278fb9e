//! The rules of S3 as pure functions: values in, values out.
//!
//! Nothing here uses a clock, a disk or a socket, and only plain values (`Lock`) come from the
//! core. Each file is named after what it decides: which bytes a range selects (`get_plan`),
//! whether a condition holds (`conditions`), which object a list of parts produces
//! (`complete_plan`).

pub mod acl;
pub mod attributes;
pub mod bucket_logging;
pub mod bucket_settings;
pub mod byte_size;
pub mod checksum;
pub mod client_date;
pub mod complete_plan;
pub mod compression;
pub mod conditions;
pub mod copy_plan;
pub mod cors;
pub mod dates;
pub mod encryption;
pub mod etag;
pub mod event_object;
pub mod get_plan;
pub mod header_search;
pub mod import;
pub mod import_source;
pub mod json;
pub mod labels;
pub mod lifecycle;
pub mod listing;
pub mod lock;
pub mod metadata;
pub mod minio_event;
pub mod moving;
pub mod name;
pub mod nearest;
pub mod network;
pub mod notification;
pub mod origin;
pub(crate) mod percent;
pub mod public_access;
pub mod put_plan;
pub mod record;
pub mod redact;
pub mod replica;
pub mod replication;
pub mod requester;
pub mod s3_event;
pub mod span;
pub mod tags;
pub mod target_kind;
pub mod text;
pub mod token;
pub mod website;
