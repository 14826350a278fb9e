//! The caller of an authenticated request.

use std::sync::{Arc, LazyLock};

use minikv_core::ids::TenantId;

use super::member::Member;
use super::policy::Policy;
use super::session::Session;

/// The tenant that exists from the start.
pub const DEFAULT_TENANT: TenantId = TenantId(1);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Role {
    /// The root key: may do everything in every tenant.
    Root,
    /// May do everything within its own tenant.
    TenantAdmin,
    /// Of the config file: may do everything with its own buckets, and with others what their policies say.
    User,
    /// Of the directory: may do what its policies say, and the policies of buckets.
    Member,
    /// Has signed nothing, and may do what the policies of buckets allow to everybody.
    Nobody,
}

/// A caller.
#[derive(Clone, PartialEq, Debug)]
pub struct Principal {
    /// Its access key; a name for callers without a key (the demo tenant).
    pub access_key: Arc<str>,
    pub tenant: TenantId,
    pub role: Role,
    /// Its canonical id, the owner of what it creates.
    owner: Arc<str>,
    /// What the directory says of a `Role::Member`; others have none.
    pub member: Option<Arc<Member>>,
    /// The name of its tenant, if the names of that tenant's buckets are its own (`tenancy::tenant`).
    pub own_names: Option<Arc<str>>,
    /// Of a caller with temporary credentials, or with a token: all else here is its parent's.
    pub session: Option<Arc<Session>>,
}

impl Principal {
    /// The holder of the root key, in the default tenant.
    pub fn root(access_key: &str) -> Principal {
        Principal {
            access_key: access_key.into(),
            tenant: DEFAULT_TENANT,
            role: Role::Root,
            owner: owner_id(DEFAULT_TENANT).into(),
            member: None,
            own_names: None,
            session: None,
        }
    }

    /// Who sends a request without a signature.
    pub fn nobody() -> &'static Arc<Principal> {
        static NOBODY: LazyLock<Arc<Principal>> = LazyLock::new(|| {
            Arc::new(Principal {
                access_key: "".into(),
                tenant: TenantId(0),
                role: Role::Nobody,
                owner: "anonymous".into(),
                member: None,
                own_names: None,
                session: None,
            })
        });
        &NOBODY
    }

    pub fn tenant_admin(name: &str, tenant: TenantId) -> Principal {
        Principal {
            access_key: name.into(),
            tenant,
            role: Role::TenantAdmin,
            owner: owner_id(tenant).into(),
            member: None,
            own_names: None,
            session: None,
        }
    }

    /// A user with a canonical id of its own. Only root can use its buckets, too.
    pub fn user(access_key: &str, tenant: TenantId, canonical_id: &str) -> Principal {
        Principal {
            access_key: access_key.into(),
            tenant,
            role: Role::User,
            owner: canonical_id.into(),
            member: None,
            own_names: None,
            session: None,
        }
    }

    /// A user of the directory.
    pub fn member(
        access_key: &str,
        tenant: TenantId,
        canonical_id: &str,
        member: Member,
    ) -> Principal {
        Principal {
            access_key: access_key.into(),
            tenant,
            role: Role::Member,
            owner: canonical_id.into(),
            member: Some(Arc::new(member)),
            own_names: None,
            session: None,
        }
    }

    /// The same in a tenant with bucket names of its own. `None`: its names are everybody's.
    pub fn with_own_names(self, tenant: Option<&str>) -> Principal {
        Principal {
            own_names: tenant.map(Arc::from),
            ..self
        }
    }

    /// The same caller with what narrows it.
    pub fn in_session(&self, session: Arc<Session>) -> Principal {
        Principal {
            session: Some(session),
            ..self.clone()
        }
    }

    /// The access key that signs its requests.
    pub fn signs_with(&self) -> &Arc<str> {
        let session = self.session.as_ref();
        session.map_or(&self.access_key, |session| &session.access_key)
    }

    /// Whether what it may do can depend on the tags of an object.
    pub fn asks_object_tags(&self) -> bool {
        self.policies().any(Policy::asks_object_tags)
    }

    /// The policies of its user, its access key and its session.
    pub fn policies(&self) -> impl Iterator<Item = &Policy> {
        let of_member = self.member.iter().flat_map(|member| {
            let attached = member.policies.iter().map(|attached| &*attached.policy);
            attached.chain(member.narrowed_by.as_deref())
        });
        of_member.chain(self.session.iter().flat_map(|session| &session.policies))
    }

    /// When its key, its session or its token ends, in ms since 1970.
    pub fn ends_ms(&self) -> Option<u64> {
        let session = self.session.as_ref();
        let session = session.map(|session| session.expires.saturating_mul(1_000));
        self.key_ends_ms().into_iter().chain(session).min()
    }

    /// When the keys end that it makes. One that was borrowed for some hours must leave nothing behind; the console's sessions belong to
    /// whoever has the key.
    pub fn grants_until_ms(&self) -> Option<u64> {
        let session = self.session.as_ref();
        match session.is_some_and(|session| session.of_console) {
            true => self.key_ends_ms(),
            false => self.ends_ms(),
        }
    }

    fn key_ends_ms(&self) -> Option<u64> {
        self.member.as_ref().and_then(|member| member.expires_ms)
    }

    pub fn owner_id(&self) -> String {
        self.owner.to_string()
    }

    /// The name in its ARN.
    pub fn user_name(&self) -> &str {
        let member = self.member.as_ref();
        member.map_or(&self.access_key, |member| &member.user)
    }

    pub fn canonical_id(&self) -> &str {
        &self.owner
    }

    pub fn is_owner(&self, id: &str) -> bool {
        *self.owner == *id
    }
}

/// The canonical id of a tenant: 64 hex digits. Callers without an id of their own share it.
pub fn owner_id(tenant: TenantId) -> String {
    format!("{:064x}", tenant.0)
}

/// The account number of a tenant: 12 digits.
pub fn account_number(tenant: TenantId) -> String {
    format!("{:012}", tenant.0)
}
