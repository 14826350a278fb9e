//! Tenants, users, access keys and policies.
//!
//! ```text
//!   GET POST          /admin/v1/tenants             DELETE   /admin/v1/tenants/TENANT
//!   GET POST          /admin/v1/users               DELETE   /admin/v1/users/USER                POST  .../enable  .../disable
//!   GET POST          /admin/v1/access-keys         DELETE   /admin/v1/access-keys/KEY           POST  .../enable  .../disable  .../rotate  .../edit
//!   GET               /admin/v1/policies            GET PUT DELETE   /admin/v1/policies/POLICY   POST  .../attach  .../detach
//! ```
//! `?tenant=` selects a tenant other than the caller's, and `?user=` selects a user. Requests and
//! responses are JSON; a policy is sent verbatim.
//!
//! Always true: a secret key is returned only once, when it is created.

use std::net::IpAddr;

use axum::extract::FromRequestParts;
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::Response;
use bytes::Bytes;
use minikv_cluster::kv::{DirectoryPage, ListWindow};
use minikv_model::auth::caller::Transport;
use minikv_model::auth::policy::Dialect;
use minikv_service::tenancy::identity::Identities;
use minikv_service::tenancy::identity::access_keys::{CreatedKey, KeyChange, KeyScope, NewKey};
use minikv_service::tenancy::identity::change::{ChangeError, StatusChange, UserRef};
use minikv_service::tenancy::identity::groups::GroupRef;
use minikv_service::tenancy::identity::list::{
    KeyLine, ListHint, ListQuery, PolicyDocument, PolicyLine, TenantLine, UserLine,
};
use minikv_service::tenancy::identity::minio_attachments::{AttachmentChange, PolicyHolder};
use minikv_service::tenancy::identity::rights::Rights;
use minikv_service::tenancy::identity::rows::{Claims, ROOT_USER};
use minikv_service::tenancy::identity::users::NewUser;
use minikv_service::tenancy::tenant::TenantSettings;
use schemars::JsonSchema;
use secrecy::{ExposeSecret, SecretString};
use serde::{Deserialize, Serialize};

use super::access::{Administrator, client_address};
use super::wire::{Json, Path, Query};
use super::{HttpState, refusal};

// ---- requests ----

#[derive(Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct OfTenant {
    /// Defaults to the caller's tenant.
    pub(super) tenant: Option<String>,
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PolicyOptions {
    /// `*` shares the policy with all tenants. Defaults to the caller's tenant, unless the policy is
    /// already shared.
    tenant: Option<String>,
    /// Defaults to `aws`, or to the dialect of the policy being replaced. A policy's dialect cannot
    /// change.
    dialect: Option<Dialect>,
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct OfUser {
    /// Defaults to the caller's tenant.
    tenant: Option<String>,
    user: Option<String>,
    /// Selects the caller instead.
    #[serde(default)]
    own: bool,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct ToUser {
    /// Defaults to the caller's tenant.
    tenant: Option<String>,
    /// Specify either a user or a group.
    user: Option<String>,
    group: Option<String>,
    /// Whether the attachment follows a redefinition of this built-in name through MinIO's API.
    #[serde(default)]
    follow: bool,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TenantRequest {
    #[schemars(regex(pattern = WORD))]
    pub name: String,
    /// Gives the tenant its own bucket namespace, so other tenants can use the same names.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub own_names: bool,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct UserRequest {
    /// `PROVIDER:SUBJECT` names a user of an identity provider.
    #[schemars(regex(pattern = PRINCIPAL_NAME))]
    pub name: String,
    /// Defaults to the caller's tenant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// Names of policies.
    #[serde(default)]
    pub policies: Vec<String>,
}

/// All fields are optional.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct KeyRequest {
    /// Defaults to the caller. For a key of its own, root must specify `(root)`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// Defaults to the caller's tenant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// How long the key is valid. By default, it is valid until it is deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 3_155_760_000u64))]
    pub expires_seconds: Option<u64>,
    /// When the key expires, in ms since 1970. If `expires_seconds` is also given, the earlier time applies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at_ms: Option<u64>,
    /// The text of a policy that restricts the key's permissions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub policy: Option<String>,
    /// The dialect of `policy`. Defaults to `aws`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub policy_dialect: Option<Dialect>,
    /// Set this to import a key that already exists elsewhere.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = "^[A-Za-z0-9_.@+-]{3,128}$"))]
    pub access_key: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 8))]
    pub secret_key: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub name: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 256))]
    pub description: Option<String>,
    /// For importing the key of an OpenID Connect user: claims that apply instead of the user's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub claims: Option<Claims>,
}

/// Changes to an access key. All fields are optional.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct KeyEdit {
    /// Makes the key permanent, unless a new expiry is given.
    remove_expiry: bool,
    /// Gives the key all of its user's permissions, unless `policy` is given.
    remove_policy: bool,
    #[schemars(length(min = 8))]
    secret_key: Option<String>,
    /// Seconds from now until the key expires.
    #[schemars(range(min = 1, max = 3_155_760_000u64))]
    expires_seconds: Option<u64>,
    /// When the key expires, in ms since 1970. If `expires_seconds` is also given, the earlier time applies.
    expires_at_ms: Option<u64>,
    /// The text of a policy.
    policy: Option<String>,
    /// The dialect of `policy`. Defaults to `aws`, or to the dialect of the policy being replaced.
    policy_dialect: Option<Dialect>,
    #[schemars(length(max = 64))]
    name: Option<String>,
    #[schemars(length(max = 256))]
    description: Option<String>,
}

/// The pattern for user and group names.
pub(super) const PRINCIPAL_NAME: &str = "^[A-Za-z0-9_.@+-]{1,128}(:.+)?$";
/// The pattern for tenant and policy names.
const WORD: &str = "^[A-Za-z0-9_.@+-]{1,128}$";

/// The last path segment, for users and access keys.
#[derive(Clone, Copy, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Turn {
    Enable,
    Disable,
}

/// The last path segment, for policies.
#[derive(Clone, Copy, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Give {
    Attach,
    Detach,
}

impl From<Turn> for StatusChange {
    fn from(turn: Turn) -> StatusChange {
        match turn {
            Turn::Enable => StatusChange::Enable,
            Turn::Disable => StatusChange::Disable,
        }
    }
}

// ---- responses ----

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct Tenants {
    pub tenants: Vec<TenantLine>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct Users {
    pub users: Vec<UserLine>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct AccessKeys {
    pub access_keys: Vec<KeyLine>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct Policies {
    pub policies: Vec<PolicyLine>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct KeyAnswer {
    pub access_key: String,
    /// Returned only in this response.
    pub secret_key: String,
}

impl From<CreatedKey> for KeyAnswer {
    fn from(made: CreatedKey) -> KeyAnswer {
        KeyAnswer {
            access_key: made.access_key,
            secret_key: made.secret_key.expose_secret().to_owned(),
        }
    }
}

/// The action performed and its target.
#[derive(Default, Serialize, JsonSchema)]
pub struct Done {
    /// `created`, `deleted`, `enabled` ...
    done: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    tenant: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    user: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    access_key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    policy: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    group: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    provider: Option<String>,
}

impl Done {
    pub(super) fn new(done: &'static str) -> Done {
        Done {
            done,
            ..Done::default()
        }
    }

    fn with_tenant(self, name: String) -> Answer<Done> {
        let tenant = Some(name);
        Ok(Json(Done { tenant, ..self }))
    }

    pub(super) fn with_user(self, name: String) -> Answer<Done> {
        let user = Some(name);
        Ok(Json(Done { user, ..self }))
    }

    pub(super) fn with_key(self, access_key: String) -> Answer<Done> {
        let access_key = Some(access_key);
        Ok(Json(Done { access_key, ..self }))
    }

    pub(super) fn with_group(self, name: String) -> Answer<Done> {
        let group = Some(name);
        Ok(Json(Done { group, ..self }))
    }

    pub(super) fn with_provider(self, name: String) -> Answer<Done> {
        let provider = Some(name);
        Ok(Json(Done { provider, ..self }))
    }

    fn with_policy(self, name: String) -> Answer<Done> {
        let policy = Some(name);
        Ok(Json(Done { policy, ..self }))
    }
}

pub(super) type Answer<T> = Result<Json<T>, ChangeError>;

/// The authenticated caller, with access to the directory.
pub struct AdminContext {
    pub(super) state: HttpState,
    pub(super) caller: Administrator,
    pub(super) address: Option<IpAddr>,
    /// Whether the client uses TLS, to this server or to a trusted proxy.
    pub(super) is_secure: bool,
    /// From MinIO's admin API, which often needs only one item of a listing.
    pub(super) hint: ListHint,
}

impl AdminContext {
    pub(super) fn directory(&self) -> &Identities {
        self.state.operations.identities()
    }

    pub(super) fn rights(&self) -> Rights<'_> {
        self.caller.rights()
    }

    pub(super) fn list_query<'a>(
        &'a self,
        tenant: Option<&'a str>,
        window: ListWindow,
    ) -> ListQuery<'a> {
        ListQuery {
            by: self.rights(),
            tenant,
            hint: &self.hint,
            window,
        }
    }

    fn expiry(&self, in_seconds: Option<u64>, at_ms: Option<u64>) -> Option<u64> {
        in_seconds
            .map(|seconds| self.directory().in_seconds(seconds))
            .into_iter()
            .chain(at_ms)
            .min()
    }

    fn own_name(&self) -> &str {
        self.caller
            .principal
            .member
            .as_ref()
            .map_or(ROOT_USER, |member| &member.user)
    }

    /// The tenant and the user that a listing is limited to.
    pub(super) async fn selected(
        &self,
        of: &OfUser,
    ) -> Result<(Option<String>, Option<String>), ChangeError> {
        if of.own {
            let tenant = self
                .directory()
                .tenant_name(self.caller.principal.tenant)
                .await?;
            return Ok((tenant, Some(self.own_name().to_owned())));
        }
        Ok((of.tenant.clone(), self.canonical(of.user.as_deref()).await?))
    }

    /// The stored form of an optional user or group name.
    pub(super) async fn canonical(
        &self,
        name: Option<&str>,
    ) -> Result<Option<String>, ChangeError> {
        Ok(match name {
            Some(name) => Some(self.directory().canonical_name(name).await?),
            None => None,
        })
    }
}

impl FromRequestParts<HttpState> for AdminContext {
    type Rejection = Response;

    async fn from_request_parts(
        parts: &mut Parts,
        state: &HttpState,
    ) -> Result<AdminContext, Response> {
        let caller = parts.extensions.get::<Administrator>().cloned();
        let caller = caller.ok_or_else(|| {
            let why = "this request must be signed";
            refusal(StatusCode::FORBIDDEN, "AccessDenied", why)
        })?;
        Ok(AdminContext {
            state: state.clone(),
            caller,
            hint: parts.extensions.get().cloned().unwrap_or_default(),
            address: client_address(&parts.extensions),
            is_secure: Transport::of(&parts.extensions, state.gate.speaks_tls()).0,
        })
    }
}

// ---- tenants ----

pub async fn create_tenant(by: AdminContext, Json(new): Json<TenantRequest>) -> Answer<Done> {
    let settings = TenantSettings {
        own_names: new.own_names,
    };
    let made = by
        .directory()
        .create_tenant(by.rights(), &new.name, settings);
    made.await?;
    Done::new("created").with_tenant(new.name)
}

pub async fn delete_tenant(by: AdminContext, Path(name): Path<String>) -> Answer<Done> {
    by.directory().delete_tenant(by.rights(), &name).await?;
    Done::new("deleted").with_tenant(name)
}

// ---- users ----

pub async fn create_user(by: AdminContext, Json(mut new): Json<UserRequest>) -> Answer<Done> {
    new.name = by.directory().canonical_name(&new.name).await?;
    let user = NewUser {
        tenant: new.tenant.as_deref(),
        name: &new.name,
        policies: &new.policies,
    };
    by.directory().create_user(by.rights(), user).await?;
    Done::new("created").with_user(new.name)
}

async fn change_user_status(
    by: AdminContext,
    of: OfTenant,
    name: String,
    life: StatusChange,
) -> Answer<Done> {
    let name = by.directory().canonical_name(&name).await?;
    let who = UserRef {
        tenant: of.tenant.as_deref(),
        name: &name,
    };
    by.directory().change_user(by.rights(), who, life).await?;
    Done::new(life.word()).with_user(name)
}

pub(crate) async fn delete_user(
    by: AdminContext,
    Path(name): Path<String>,
    Query(of): Query<OfTenant>,
) -> Answer<Done> {
    change_user_status(by, of, name, StatusChange::Delete).await
}

pub async fn change_user(
    by: AdminContext,
    Path((name, turn)): Path<(String, Turn)>,
    Query(of): Query<OfTenant>,
) -> Answer<Done> {
    change_user_status(by, of, name, turn.into()).await
}

pub(crate) async fn change_self_service(
    by: AdminContext,
    Path((name, turn)): Path<(String, Turn)>,
    Query(of): Query<OfTenant>,
) -> Answer<Done> {
    let (name, change) = (
        by.directory().canonical_name(&name).await?,
        StatusChange::from(turn),
    );
    let who = UserRef {
        tenant: of.tenant.as_deref(),
        name: &name,
    };
    by.directory()
        .set_self_service(by.rights(), who, change == StatusChange::Enable)
        .await?;
    Done::new(change.word()).with_user(name)
}

// ---- access keys ----

pub(super) async fn key_page(
    by: &AdminContext,
    of: &OfUser,
    window: ListWindow,
) -> Result<DirectoryPage<KeyLine>, ChangeError> {
    let is_self_service = by.caller.key_scope == KeyScope::SelfService;
    let own = OfUser {
        own: true,
        ..OfUser::default()
    };
    let of = if is_self_service && of.user.is_none() {
        &own
    } else {
        of
    };
    let (tenant, user) = by.selected(of).await?;
    if is_self_service && user.as_deref() != Some(by.own_name()) {
        return Err(ChangeError::Denied(
            "you can list only your own access keys".to_owned(),
        ));
    }
    let query = by.list_query(tenant.as_deref(), window);
    let mut page = by.directory().key_page(query, user.as_deref()).await?;
    by.state.last_used.annotate(&mut page.items).await;
    Ok(page)
}

pub(crate) async fn create_access_key(
    by: AdminContext,
    Json(new): Json<KeyRequest>,
) -> Answer<KeyAnswer> {
    // Forgetting the user must not produce a key with full access.
    if new.user.is_none() && by.own_name() == ROOT_USER {
        let words = "specify the user for the new key: minikv access-key create --user NAME (minikv user create adds a user), or --root for a key with full access";
        return Err(ChangeError::Invalid(words.to_owned()));
    }
    let named = by.canonical(new.user.as_deref()).await?;
    let name = named.as_deref().unwrap_or(by.own_name());
    let key = NewKey {
        access_key: new.access_key.as_deref(),
        secret_key: new.secret_key.map(SecretString::from),
        expires_ms: by.expiry(new.expires_seconds, new.expires_at_ms),
        policy: new.policy.as_deref(),
        policy_dialect: new.policy_dialect,
        name: new.name.as_deref(),
        description: new.description.as_deref(),
        scope: by.caller.key_scope,
        claims: new.claims,
    };
    let who = UserRef {
        tenant: new.tenant.as_deref(),
        name,
    };
    let made = by.directory().create_key(by.rights(), who, key).await?;
    Ok(Json(made.into()))
}

async fn change_key_status(
    by: AdminContext,
    access_key: String,
    life: StatusChange,
) -> Answer<Done> {
    let done = by
        .directory()
        .change_key(by.rights(), by.caller.key_scope, &access_key, life);
    done.await?;
    Done::new(life.word()).with_key(access_key)
}

pub(crate) async fn delete_access_key(by: AdminContext, Path(key): Path<String>) -> Answer<Done> {
    change_key_status(by, key, StatusChange::Delete).await
}

pub(crate) async fn change_access_key(
    by: AdminContext,
    Path((key, turn)): Path<(String, Turn)>,
) -> Answer<Done> {
    change_key_status(by, key, turn.into()).await
}

pub(crate) async fn rotate_access_key(
    by: AdminContext,
    Path(key): Path<String>,
) -> Answer<KeyAnswer> {
    let made = by
        .directory()
        .rotate_key(by.rights(), by.caller.key_scope, &key)
        .await?;
    Ok(Json(made.into()))
}

pub(crate) async fn edit_access_key(
    by: AdminContext,
    Path(key): Path<String>,
    Json(edit): Json<KeyEdit>,
) -> Answer<Done> {
    let change = KeyChange {
        secret_key: edit.secret_key.map(SecretString::from),
        expires_ms: by.expiry(edit.expires_seconds, edit.expires_at_ms),
        remove_expiry: edit.remove_expiry,
        remove_policy: edit.remove_policy,
        policy: edit.policy.as_deref(),
        policy_dialect: edit.policy_dialect,
        name: edit.name.as_deref(),
        description: edit.description.as_deref(),
        scope: by.caller.key_scope,
    };
    by.directory().edit_key(by.rights(), &key, change).await?;
    Done::new("edited").with_key(key)
}

// ---- policies ----

pub async fn policy(
    by: AdminContext,
    Path(name): Path<String>,
    Query(of): Query<OfTenant>,
) -> Answer<PolicyDocument> {
    let tenant = of.tenant.as_deref();
    let found = by.directory().policy(by.rights(), tenant, &name).await?;
    Ok(Json(found))
}

pub async fn put_policy(
    by: AdminContext,
    Path(name): Path<String>,
    Query(of): Query<PolicyOptions>,
    body: Bytes,
) -> Answer<Done> {
    let tenant = of.tenant.as_deref();
    let put = by
        .directory()
        .put_policy(by.rights(), tenant, &name, &body, of.dialect);
    put.await?;
    Done::new("put").with_policy(name)
}

pub async fn delete_policy(
    by: AdminContext,
    Path(name): Path<String>,
    Query(of): Query<OfTenant>,
) -> Answer<Done> {
    let tenant = of.tenant.as_deref();
    let deleted = by.directory().delete_policy(by.rights(), tenant, &name);
    deleted.await?;
    Done::new("deleted").with_policy(name)
}

pub(crate) async fn change_policy(
    by: AdminContext,
    Path((name, give)): Path<(String, Give)>,
    Query(of): Query<ToUser>,
) -> Answer<Done> {
    let (change, word) = match give {
        Give::Attach if of.follow => (AttachmentChange::AttachAndFollow, "attached"),
        Give::Attach => (AttachmentChange::Attach, "attached"),
        Give::Detach => (AttachmentChange::Detach, "detached"),
    };
    let user = by.canonical(of.user.as_deref()).await?;
    let group = by.canonical(of.group.as_deref()).await?;
    let holder = policy_holder(of.tenant.as_deref(), user.as_deref(), group.as_deref())?;
    by.directory()
        .change_attachment(by.rights(), holder, &name, change)
        .await?;
    Done {
        user,
        group,
        ..Done::new(word)
    }
    .with_policy(name)
}

pub(super) fn policy_holder<'a>(
    tenant: Option<&'a str>,
    user: Option<&'a str>,
    group: Option<&'a str>,
) -> Result<PolicyHolder<'a>, ChangeError> {
    match (user, group) {
        (Some(name), None) => Ok(PolicyHolder::User(UserRef { tenant, name })),
        (None, Some(name)) => Ok(PolicyHolder::Group(GroupRef { tenant, name })),
        _ => Err(ChangeError::Invalid(
            "specify either `user` or `group`".to_owned(),
        )),
    }
}
