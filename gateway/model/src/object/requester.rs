//! Who requested a change, as the change feed records it. Opaque to the core.

use std::net::IpAddr;

use bytes::Bytes;
use prost::Message;

/// The kind of request that made a change, where the kind of change does not show it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum WriteMethod {
    #[default]
    Put = 0,
    Copy = 1,
    /// A browser form.
    Post = 2,
    /// Another store's replication of a delete marker.
    Replica = 3,
    /// `import --move`. To clients, the version is not new.
    Move = 4,
    DeleteTags = 5,
    Retention = 6,
    LegalHold = 7,
    /// The ACL is stored with the tags.
    Acl = 8,
}

/// Longer user agents are truncated.
const MAX_AGENT_BYTES: usize = 512;

/// Whether this is the user agent of `mc mirror`. Two mirrors of each other recognize their own
/// deletions by it. Otherwise they would send them back and forth, and delete newer objects.
pub fn is_mirror(user_agent: &str) -> bool {
    user_agent.starts_with("MinIO") && user_agent.contains("mc-mirror")
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Requester {
    /// A user name, the access key of a caller that is not a user, or `Anonymous`. Empty if
    /// unknown.
    pub principal: String,
    pub address: Option<IpAddr>,
    pub method: WriteMethod,
    /// Empty unless it was recorded (`BucketRules::has_listeners`).
    pub user_agent: String,
}

/// The stored format. Field numbers must never change.
#[derive(Clone, PartialEq, Message)]
struct Wire {
    #[prost(string, tag = "1")]
    principal: String,
    /// 4 or 16 bytes.
    #[prost(bytes = "vec", tag = "2")]
    address: Vec<u8>,
    #[prost(uint32, tag = "3")]
    method: u32,
    #[prost(string, tag = "4")]
    user_agent: String,
}

impl Requester {
    pub fn encode(
        principal: &str,
        address: Option<IpAddr>,
        method: WriteMethod,
        user_agent: &str,
    ) -> Bytes {
        let wire = Wire {
            principal: principal.to_owned(),
            address: match address {
                None => Vec::new(),
                Some(IpAddr::V4(address)) => address.octets().to_vec(),
                Some(IpAddr::V6(address)) => address.octets().to_vec(),
            },
            method: method as u32,
            user_agent: user_agent[..user_agent.floor_char_boundary(MAX_AGENT_BYTES)].to_owned(),
        };
        wire.encode_to_vec().into()
    }

    /// Missing or unreadable fields are treated as unknown, so that they do not block later events.
    pub fn decode(origin: &[u8]) -> Requester {
        let wire = Wire::decode(origin).unwrap_or_default();
        let v4 = <[u8; 4]>::try_from(&*wire.address).map(IpAddr::from);
        let v6 = <[u8; 16]>::try_from(&*wire.address).map(IpAddr::from);
        Requester {
            principal: wire.principal,
            user_agent: wire.user_agent,
            address: v4.or(v6).ok(),
            method: match wire.method {
                1 => WriteMethod::Copy,
                2 => WriteMethod::Post,
                3 => WriteMethod::Replica,
                4 => WriteMethod::Move,
                5 => WriteMethod::DeleteTags,
                6 => WriteMethod::Retention,
                7 => WriteMethod::LegalHold,
                8 => WriteMethod::Acl,
                _ => WriteMethod::Put,
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::etag::hex;

    #[test]
    fn requester_encoding_is_stable() {
        let v4 = Requester::encode("al", Some([192, 0, 2, 1].into()), WriteMethod::Copy, "");
        assert_eq!(hex(&v4), "0a02616c1204c00002011801");
        let requester = Requester {
            principal: "al".to_owned(),
            address: Some([1u16; 8].into()),
            method: WriteMethod::Post,
            user_agent: "mc".to_owned(),
        };
        let v6 = Requester::encode("al", requester.address, requester.method, "mc");
        assert!(hex(&v6).ends_with("180222026d63"));
        let long = Requester::encode("", None, WriteMethod::Put, &"€".repeat(999));
        assert_eq!(Requester::decode(&long).user_agent.len(), 510);
        assert_eq!(Requester::decode(&v6), requester);
        assert_eq!(Requester::decode(b""), Requester::default());
    }
}
