//! Who requested a change, as the change feed records it. Opaque to the core.

use std::net::IpAddr;

use bytes::Bytes;
use prost::Message;

/// The kind of request that created a single-part object or a delete marker.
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
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Requester {
    /// A user name, the access key of a caller that is not a user, or `Anonymous`. Empty if
    /// unknown.
    pub principal: String,
    pub address: Option<IpAddr>,
    pub method: WriteMethod,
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
}

impl Requester {
    pub fn encode(principal: &str, address: Option<IpAddr>, method: WriteMethod) -> Bytes {
        let wire = Wire {
            principal: principal.to_owned(),
            address: match address {
                None => Vec::new(),
                Some(IpAddr::V4(address)) => address.octets().to_vec(),
                Some(IpAddr::V6(address)) => address.octets().to_vec(),
            },
            method: method as u32,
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
            address: v4.or(v6).ok(),
            method: match wire.method {
                1 => WriteMethod::Copy,
                2 => WriteMethod::Post,
                3 => WriteMethod::Replica,
                4 => WriteMethod::Move,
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
        let v4 = Requester::encode("al", Some([192, 0, 2, 1].into()), WriteMethod::Copy);
        assert_eq!(hex(&v4), "0a02616c1204c00002011801");
        let requester = Requester {
            principal: "al".to_owned(),
            address: Some([1u16; 8].into()),
            method: WriteMethod::Post,
        };
        let v6 = Requester::encode("al", requester.address, requester.method);
        assert_eq!(Requester::decode(&v6), requester);
        assert_eq!(Requester::decode(b""), Requester::default());
    }
}
