//! The caller of an authenticated request.

use std::sync::{Arc, LazyLock};

use minikv_base::ids::TenantId;

use super::member::DirectoryUser;
use super::policy::Policy;
use super::session::Session;

/// The tenant that exists from the start.
pub const DEFAULT_TENANT: TenantId = TenantId(1);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PrincipalRole {
    /// The root key: may do everything in every tenant.
    Root,
    /// May do everything within its own tenant.
    TenantAdmin,
    /// A user from the config file: has full access to its own buckets, and to others as their
    /// policies allow.
    User,
    /// A directory user: has the access that its policies and bucket policies allow.
    Member,
    /// Anonymous: has the access that bucket policies allow to the public.
    Nobody,
}

/// A caller.
#[derive(Clone, PartialEq, Debug)]
pub struct Principal {
    /// Its access key; a name for callers without a key (the demo tenant).
    pub access_key: Arc<str>,
    pub tenant: TenantId,
    pub role: PrincipalRole,
    /// Its canonical ID, which owns everything it creates.
    owner: Arc<str>,
    /// The directory's record of a `PrincipalRole::Member`. `None` for other roles.
    pub member: Option<Arc<DirectoryUser>>,
    /// The name of its tenant, if that tenant has its own bucket namespace (`tenancy::tenant`).
    pub own_names: Option<Arc<str>>,
    /// Set for a caller with temporary credentials or a token. All other fields then describe its
    /// parent.
    pub session: Option<Arc<Session>>,
}

impl Principal {
    /// The holder of the root key, in the default tenant.
    pub fn root(access_key: &str) -> Principal {
        Principal {
            access_key: access_key.into(),
            tenant: DEFAULT_TENANT,
            role: PrincipalRole::Root,
            owner: owner_id(DEFAULT_TENANT).into(),
            member: None,
            own_names: None,
            session: None,
        }
    }

    /// The principal of unsigned requests.
    pub fn nobody() -> &'static Arc<Principal> {
        static ANONYMOUS: LazyLock<Arc<Principal>> = LazyLock::new(|| {
            Arc::new(Principal {
                access_key: "".into(),
                tenant: TenantId(0),
                role: PrincipalRole::Nobody,
                owner: "anonymous".into(),
                member: None,
                own_names: None,
                session: None,
            })
        });
        &ANONYMOUS
    }

    pub fn tenant_admin(name: &str, tenant: TenantId) -> Principal {
        Principal {
            access_key: name.into(),
            tenant,
            role: PrincipalRole::TenantAdmin,
            owner: owner_id(tenant).into(),
            member: None,
            own_names: None,
            session: None,
        }
    }

    /// A user with its own canonical ID. Only it and root can use its buckets.
    pub fn user(access_key: &str, tenant: TenantId, canonical_id: &str) -> Principal {
        Principal {
            access_key: access_key.into(),
            tenant,
            role: PrincipalRole::User,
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
        member: DirectoryUser,
    ) -> Principal {
        Principal {
            access_key: access_key.into(),
            tenant,
            role: PrincipalRole::Member,
            owner: canonical_id.into(),
            member: Some(Arc::new(member)),
            own_names: None,
            session: None,
        }
    }

    /// The same principal in a tenant with its own bucket namespace. `None` means the global
    /// namespace.
    pub fn with_own_names(self, tenant: Option<&str>) -> Principal {
        Principal {
            own_names: tenant.map(Arc::from),
            ..self
        }
    }

    /// The same principal, restricted by a session.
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

    /// Whether its permissions can depend on an object's tags.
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

    /// When its key, session or token expires, in ms since 1970.
    pub fn ends_ms(&self) -> Option<u64> {
        let session = self.session.as_ref();
        let session = session.map(|session| session.expires.saturating_mul(1_000));
        self.key_ends_ms().into_iter().chain(session).min()
    }

    /// The latest expiry allowed for keys that this principal creates. Temporary credentials must
    /// not create anything that outlasts them. Console and sign-in sessions are exempt, because they
    /// belong to the user.
    pub fn grants_until_ms(&self) -> Option<u64> {
        if self
            .session
            .as_ref()
            .is_some_and(|session| !session.of_console)
        {
            return self.ends_ms();
        }
        self.key_ends_ms().filter(|_| !self.is_sign_in())
    }

    /// Whether its key is a session that began with a sign-in through an identity provider.
    pub fn is_sign_in(&self) -> bool {
        self.member
            .as_ref()
            .is_some_and(|member| member.profile.is_sign_in)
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
    // Authorization calls this for every request, and the formatter pads one character at a time.
    let digits = tenant.0.to_string();
    [
        "000000000000".get(digits.len()..).unwrap_or_default(),
        &digits,
    ]
    .concat()
}
