//! The stored format of records. Field numbers must never change.

use bytes::Bytes;

use crate::object::{acl, compression, encryption, tags};

/// The fields of `Object` that a listing reads.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Listed {
    #[prost(message, optional, tag = "8")]
    pub checksum: Option<ListedChecksum>,
    #[prost(bytes = "bytes", optional, tag = "9")]
    pub owner: Option<Bytes>,
    #[prost(message, optional, tag = "12")]
    pub encryption: Option<ListedEncryption>,
    #[prost(message, optional, tag = "13")]
    pub compression: Option<compression::wire::Compression>,
    #[prost(bytes = "bytes", optional, tag = "14")]
    pub storage_class: Option<Bytes>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct ListedChecksum {
    #[prost(uint32, tag = "1")]
    pub algorithm: u32,
    #[prost(uint32, tag = "3")]
    pub composite_of: u32,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct ListedEncryption {
    #[prost(uint64, tag = "3")]
    pub plain: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Object {
    #[prost(string, optional, tag = "1")]
    pub content_type: Option<String>,
    #[prost(string, optional, tag = "2")]
    pub cache_control: Option<String>,
    #[prost(string, optional, tag = "3")]
    pub content_disposition: Option<String>,
    #[prost(string, optional, tag = "4")]
    pub content_encoding: Option<String>,
    #[prost(string, optional, tag = "5")]
    pub content_language: Option<String>,
    #[prost(string, optional, tag = "6")]
    pub expires: Option<String>,
    #[prost(message, repeated, tag = "7")]
    pub metadata: Vec<Entry>,
    #[prost(message, optional, tag = "8")]
    pub checksum: Option<WireChecksum>,
    #[prost(string, optional, tag = "9")]
    pub owner: Option<String>,
    #[prost(message, optional, boxed, tag = "12")]
    pub encryption: Option<Box<encryption::wire::Encryption>>,
    #[prost(message, optional, tag = "13")]
    pub compression: Option<compression::wire::Compression>,
    /// Absent: STANDARD.
    #[prost(string, optional, tag = "14")]
    pub storage_class: Option<String>,
    #[prost(string, optional, tag = "15")]
    pub redirect: Option<String>,
    /// Bit n: field n + 1 was sent in Latin-1.
    #[prost(uint32, tag = "16")]
    pub latin1: u32,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Entry {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(string, tag = "2")]
    pub value: String,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct WireChecksum {
    /// 1 CRC32, 2 CRC32C, 3 CRC64NVME, 4 SHA1, 5 SHA256, 6 SHA512, 7 MD5, 8 XXHASH64, 9 XXHASH3, 10 XXHASH128.
    #[prost(uint32, tag = "1")]
    pub algorithm: u32,
    #[prost(bytes = "vec", tag = "2")]
    pub value: Vec<u8>,
    /// The number of parts for a composite checksum, or 0 if the checksum covers the full object.
    #[prost(uint32, tag = "3")]
    pub composite_of: u32,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Upload {
    #[prost(message, optional, tag = "1")]
    pub object: Option<Object>,
    #[prost(uint32, tag = "2")]
    pub algorithm: u32,
    #[prost(bool, tag = "3")]
    pub composite: bool,
    #[prost(bool, tag = "4")]
    pub named: bool,
    #[prost(message, optional, tag = "5")]
    pub tags: Option<tags::wire::Tags>,
    #[prost(message, optional, tag = "6")]
    pub acl: Option<acl::wire::ObjectAcl>,
    #[prost(message, repeated, tag = "7")]
    pub policy_headers: Vec<Entry>,
    #[prost(message, optional, tag = "8")]
    pub if_match: Option<Etags>,
    #[prost(message, optional, tag = "9")]
    pub if_none_match: Option<Etags>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub struct Etags {
    #[prost(string, repeated, tag = "1")]
    pub values: Vec<String>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct WirePart {
    #[prost(message, repeated, tag = "1")]
    pub checksums: Vec<WireChecksum>,
    /// 32 bytes.
    #[prost(bytes = "vec", optional, tag = "4")]
    pub salt: Option<Vec<u8>>,
    #[prost(message, optional, tag = "5")]
    pub compression: Option<compression::wire::Compression>,
}
