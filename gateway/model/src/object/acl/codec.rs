//! Encodes and decodes ACLs and ownership.
//!
//! An object's ACL shares its bytes with the tags but uses different field numbers, so each can be
//! decoded without the other.

use bytes::{Bytes, BytesMut};
use minikv_base::ids::TenantId;
use prost::Message;

use super::{Acl, Grant, Grantee, ObjectAcl, Owner, Ownership, Permission};
use crate::object::record::RecordError;
use crate::object::tags::Tags;

impl Ownership {
    /// The number stored in a bucket's settings.
    pub(in crate::object) fn number(self) -> u32 {
        self as u32 + 1
    }

    pub(in crate::object) fn of_number(number: u32) -> Result<Option<Ownership>, RecordError> {
        if number == 0 {
            return Ok(None);
        }
        let mut all = Self::ALL.into_iter();
        let found = all.find(|(ownership, _)| ownership.number() == number);
        let found = found.map(|(ownership, _)| Some(ownership));
        found.ok_or_else(|| RecordError::new(format!("ownership {number} is unknown")))
    }
}

impl Acl {
    pub(super) fn encoded_len(&self) -> usize {
        self.to_wire().encoded_len()
    }

    pub(in crate::object) fn to_wire(&self) -> wire::Acl {
        let grant = |Grant {
                         grantee,
                         permission,
                     }: &Grant| {
            let group = |group| wire::Grant {
                group,
                ..wire::Grant::default()
            };
            wire::Grant {
                permission: *permission as u32 + 1,
                ..match grantee {
                    Grantee::Id(id) => wire::Grant::of_id(id),
                    Grantee::AllUsers => group(1),
                    Grantee::AuthenticatedUsers => group(2),
                    Grantee::LogDelivery => group(3),
                }
            }
        };
        wire::Acl {
            grants: self.iter().map(grant).collect(),
        }
    }

    pub(in crate::object) fn of_wire(stored: wire::Acl) -> Result<Acl, RecordError> {
        let grant = |stored: wire::Grant| {
            let at = (stored.permission as usize).wrapping_sub(1);
            let permission = Permission::ALL.get(at).map(|(permission, _)| *permission);
            let grantee = match stored.group {
                0 => Some(Grantee::Id(stored.id())),
                1 => Some(Grantee::AllUsers),
                2 => Some(Grantee::AuthenticatedUsers),
                3 => Some(Grantee::LogDelivery),
                _ => None,
            };
            match (grantee, permission) {
                (Some(grantee), Some(permission)) => Ok(Grant {
                    grantee,
                    permission,
                }),
                _ => Err(RecordError::new("its ACL has an unknown grant")),
            }
        };
        let grants: Result<_, _> = stored.grants.into_iter().map(grant).collect();
        Ok(Acl(grants?))
    }
}

impl ObjectAcl {
    /// The bytes that the core stores with a version.
    pub fn encode_with(&self, tags: &Tags) -> Bytes {
        let tags = tags.encode();
        if *self == ObjectAcl::default() {
            return tags;
        }
        let kept = wire::Kept {
            acl: Some(self.to_wire()),
        };
        let mut bytes = BytesMut::from(&tags[..]);
        kept.encode(&mut bytes).expect("the buffer grows");
        bytes.freeze()
    }

    /// Decodes the bytes written by `encode_with`.
    pub fn decode(bytes: &[u8]) -> Result<ObjectAcl, RecordError> {
        if bytes.is_empty() {
            return Ok(ObjectAcl::default());
        }
        let kept = wire::Kept::decode(bytes).map_err(RecordError::new)?;
        ObjectAcl::of_wire(kept.acl)
    }

    pub(in crate::object) fn to_wire(&self) -> wire::ObjectAcl {
        wire::ObjectAcl {
            acl: self.acl.as_ref().map(Acl::to_wire),
            owner: self
                .owner
                .as_ref()
                .map(|owner| wire::Grant::of_id(&owner.id)),
            tenant: self.owner.as_ref().map_or(0, |owner| owner.tenant.0),
        }
    }

    pub(in crate::object) fn of_wire(
        stored: Option<wire::ObjectAcl>,
    ) -> Result<ObjectAcl, RecordError> {
        let stored = stored.unwrap_or_default();
        Ok(ObjectAcl {
            acl: stored.acl.map(Acl::of_wire).transpose()?,
            owner: stored.owner.map(|owner| Owner {
                tenant: TenantId(stored.tenant),
                id: owner.id(),
            }),
        })
    }
}

pub(in crate::object) mod wire {
    //! The stored format. Field numbers must never change.

    use crate::object::etag::{hex, unhex};

    #[derive(Clone, PartialEq, prost::Message)]
    pub struct Acl {
        #[prost(message, repeated, tag = "1")]
        pub grants: Vec<Grant>,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub struct Grant {
        /// 1 READ, 2 WRITE, 3 READ_ACP, 4 WRITE_ACP, 5 FULL_CONTROL.
        #[prost(uint32, tag = "1")]
        pub permission: u32,
        /// 1 AllUsers, 2 AuthenticatedUsers, 3 LogDelivery; 0: a canonical id.
        #[prost(uint32, tag = "2")]
        pub group: u32,
        /// A canonical ID of 64 hex digits, packed to half the size.
        #[prost(bytes = "vec", tag = "3")]
        pub hex: Vec<u8>,
        /// Any other canonical id.
        #[prost(string, tag = "4")]
        pub text: String,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub struct ObjectAcl {
        #[prost(message, optional, tag = "1")]
        pub acl: Option<Acl>,
        /// Only the canonical ID is set.
        #[prost(message, optional, tag = "2")]
        pub owner: Option<Grant>,
        #[prost(uint64, tag = "3")]
        pub tenant: u64,
    }

    /// The bytes stored with a version, except for the tags, which are field 1.
    #[derive(Clone, PartialEq, prost::Message)]
    pub struct Kept {
        #[prost(message, optional, tag = "2")]
        pub acl: Option<ObjectAcl>,
    }

    impl Grant {
        pub(crate) fn of_id(id: &str) -> Grant {
            match packed(id) {
                Some(hex) => Grant {
                    hex,
                    ..Grant::default()
                },
                None => Grant {
                    text: id.to_owned(),
                    ..Grant::default()
                },
            }
        }

        pub fn id(&self) -> String {
            match self.hex.is_empty() {
                true => self.text.clone(),
                false => hex(&self.hex),
            }
        }
    }

    /// `None` unless the ID is 64 lowercase hex digits.
    fn packed(id: &str) -> Option<Vec<u8>> {
        let bytes = unhex::<32>(id)?;
        (hex(&bytes) == id).then(|| bytes.to_vec())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::object::acl::TooManyGrants;
    use crate::object::etag::hex;
    use crate::object::tags::Tagged;

    #[test]
    fn acl_has_at_most_100_grants() {
        let grant = |number: usize| Grant {
            grantee: Grantee::Id(format!("{number:064x}")),
            permission: Permission::FullControl,
        };
        let many = |count| Acl::new((0..count).map(grant).collect());
        let acl = many(100).unwrap();
        assert_eq!(many(101), Err(TooManyGrants));
        let kept = ObjectAcl {
            acl: Some(acl),
            owner: Some(Owner {
                tenant: TenantId(u64::MAX),
                id: "o".repeat(128),
            }),
        };
        // The longest possible tags.
        let tag = |n| {
            (
                format!("{n}{}", "\u{4e00}".repeat(127)),
                "\u{4e00}".repeat(256),
            )
        };
        let tags = Tags::new(Tagged::Object, (0..10).map(tag).collect()).unwrap();
        assert!(kept.encode_with(&tags).len() <= 16 << 10);
    }

    /// The format must never change.
    #[test]
    fn acl_encoding_is_stable() {
        let tags = Tags::new(Tagged::Object, vec![("a".into(), "1".into())]).unwrap();
        let none = ObjectAcl::default();
        assert_eq!(none.encode_with(&tags), tags.encode());
        assert!(none.encode_with(&Tags::default()).is_empty());
        let grant = |grantee, permission| Grant {
            grantee,
            permission,
        };
        let acl = Acl(vec![
            grant(Grantee::Id("ab".repeat(32)), Permission::FullControl),
            grant(Grantee::Id("bob".into()), Permission::ReadAcp),
            grant(Grantee::AllUsers, Permission::Read),
            grant(Grantee::AuthenticatedUsers, Permission::Write),
            grant(Grantee::LogDelivery, Permission::WriteAcp),
        ]);
        let kept = ObjectAcl {
            owner: Some(Owner {
                tenant: TenantId(7),
                id: "bob".into(),
            }),
            acl: Some(acl),
        };
        let bytes = kept.encode_with(&tags);
        insta::assert_snapshot!(hex(&bytes), @"0a060a0161120131124c0a410a2408051a20abababababababababababababababababababababababababababababababab0a0708032203626f620a04080110010a04080210020a040804100312052203626f621807");
        assert_eq!(ObjectAcl::decode(&bytes).unwrap(), kept);
        assert_eq!(Tags::decode(&bytes).unwrap(), tags);
        assert_eq!(ObjectAcl::decode(&tags.encode()).unwrap(), none);
        for (number, (ownership, name)) in Ownership::ALL.into_iter().enumerate() {
            assert_eq!(ownership.number(), number as u32 + 1);
            assert_eq!(
                Ownership::of_number(ownership.number()),
                Ok(Some(ownership))
            );
            assert_eq!(Ownership::by_name(name), Some(ownership));
        }
    }

    /// An unknown grant comes from a newer build or from corruption. Guessing its meaning could
    /// grant access.
    #[test]
    fn unknown_grant_fails_to_decode() {
        for (permission, group) in [(0, 1), (6, 1), (1, 4)] {
            let grant = wire::Grant {
                permission,
                group,
                ..wire::Grant::default()
            };
            let stored = wire::Acl {
                grants: vec![grant],
            };
            assert!(Acl::of_wire(stored).is_err());
        }
        assert!(Ownership::of_number(4).is_err());
    }
}
