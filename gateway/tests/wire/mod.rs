//! Black-box tests of the S3 port. Requests are signed and framed as clients do it, and sent to a
//! real node in a temporary directory.
//!
//! There is one file per kind of call. `world` starts the node, and `client` signs and sends.

mod absent_headers;
mod accounts;
mod acls;
mod attributes;
mod bad_input;
mod bodies;
mod bucket_snapshots;
mod buckets;
mod checksums;
mod client;
mod cluster;
mod compression;
mod condition_keys;
mod copies;
mod cors;
mod customer_keys;
mod declared_export;
mod documents;
mod empty_values;
mod encryption;
mod forms;
mod key_ring;
mod lifecycle;
mod listings;
mod locks;
mod long_copies;
mod many_items;
mod minio;
mod multipart;
mod objects;
mod operations;
mod policies;
mod preserved;
mod rewind;
mod sessions;
mod settings;
mod signatures;
mod slow_watches;
mod spellings;
mod tagging;
mod users;
mod versions;
mod world;
