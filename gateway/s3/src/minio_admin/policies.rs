//! `mc admin policy`.
//!
//! As with `minikv policy put`, a policy created by mc applies to all tenants if its creator may
//! manage all tenants.

use std::collections::BTreeMap;

use bytes::Bytes;
use http::{Method, StatusCode};
use minikv_model::auth::policy::Dialect;
use minikv_model::object::dates;
use minikv_service::tenancy::identity::list::{PolicyDocument, PolicyLine};
use serde::Deserialize;
use serde_json::{Value, json};

use super::ldap::{NEEDS_PROVIDER, UserSource, create_if_missing};
use super::port::{Admin, MinioAdminError, Path};
use super::{AdminQuery, AdminReply, groups, read, users};

pub const NO_SUCH_POLICY: &str = "XMinioAdminNoSuchPolicy";

/// MinIO's tools treat this code as success.
const NOTHING_TO_DO: &str = "XMinioAdminPolicyChangeAlreadyApplied";

#[derive(Default, Deserialize)]
#[serde(default)]
struct Association {
    policies: Vec<String>,
    user: String,
    group: String,
}

/// What policies are attached to.
#[derive(Clone, Copy)]
pub enum PolicyTarget<'a> {
    User(&'a str),
    Group(&'a str),
}

impl PolicyTarget<'_> {
    pub fn kind_and_name(&self) -> (&'static str, &str) {
        match self {
            PolicyTarget::User(name) => ("user", name),
            PolicyTarget::Group(name) => ("group", name),
        }
    }

    pub async fn policies(self, admin: &Admin) -> Result<Vec<String>, MinioAdminError> {
        Ok(match self {
            PolicyTarget::User(name) => users::find(admin, name).await?.policies,
            PolicyTarget::Group(name) => groups::find(admin, name).await?.policies,
        })
    }
}

/// The policies available to users of the caller's tenant.
async fn all(admin: &Admin) -> Result<Vec<PolicyLine>, MinioAdminError> {
    admin.list(&admin.path(&["policies"]), "policies").await
}

/// The path of a policy: in the tenant if it is defined there, otherwise the default location for
/// new policies.
fn place(admin: &Admin, all: &[PolicyLine], name: &str) -> Path {
    let path = Path::of(&["policies", name]);
    let is_of_tenant = |policy: &PolicyLine| policy.name == name && policy.tenant.is_some();
    if all.iter().any(is_of_tenant) {
        path.and("tenant", &admin.tenant)
    } else {
        path
    }
}

async fn text(admin: &Admin, name: &str) -> Result<String, MinioAdminError> {
    let path = admin.path(&["policies", name]);
    let found = admin.ask(Method::GET, &path, Bytes::new()).await;
    let found = found.map_err(|refusal| refusal.missing(NO_SUCH_POLICY))?;
    let found: Result<PolicyDocument, _> = serde_json::from_value(found);
    // Without the byte order mark that some editors write.
    let text = found.map(|found| found.policy.trim_start_matches('\u{feff}').to_owned());
    text.map_err(|error| {
        let status = StatusCode::INTERNAL_SERVER_ERROR;
        MinioAdminError::new(status, "InternalError", error.to_string())
    })
}

/// Lists the policy documents, keyed by name.
pub async fn list(admin: &Admin) -> Result<AdminReply, MinioAdminError> {
    let mut listed = String::new();
    for policy in all(admin).await? {
        let text = text(admin, &policy.name).await?;
        listed.push(if listed.is_empty() { '{' } else { ',' });
        listed.push_str(&format!("{}:{text}", json!(policy.name)));
    }
    Ok(AdminReply::Json(format!("{listed}}}")))
}

pub async fn info(admin: &Admin, asked: &AdminQuery) -> Result<AdminReply, MinioAdminError> {
    let name = asked.need("name")?;
    let text = text(admin, name).await?;
    Ok(AdminReply::Json(match asked.get("v") {
        "2" => format!("{{\"PolicyName\":{},\"Policy\":{text}}}", json!(name)),
        _ => text,
    }))
}

/// Creates or replaces a policy. `dialect` applies only to a new policy; an existing one keeps its
/// dialect.
pub async fn put(
    admin: &Admin,
    name: &str,
    text: Bytes,
    dialect: Dialect,
) -> Result<AdminReply, MinioAdminError> {
    let all = all(admin).await?;
    let mut path = place(admin, &all, name);
    if !all.iter().any(|policy| policy.name == name) {
        path = path.and("dialect", &dialect.to_string());
    }
    admin.ask(Method::PUT, &path, text).await?;
    Ok(AdminReply::Nothing(StatusCode::OK))
}

pub async fn remove(admin: &Admin, name: &str) -> Result<AdminReply, MinioAdminError> {
    let path = place(admin, &all(admin).await?, name);
    let done = admin.ask(Method::DELETE, &path, Bytes::new()).await;
    done.map_err(|refusal| refusal.missing(NO_SUCH_POLICY))?;
    Ok(AdminReply::Nothing(StatusCode::OK))
}

/// Attaches or detaches policies of a user or group. If one fails, the message lists those that
/// were already changed.
async fn change(
    admin: &Admin,
    holder: PolicyTarget<'_>,
    policies: &[&str],
    what: &str,
) -> Result<(), MinioAdminError> {
    let (kind, name) = holder.kind_and_name();
    for (at, policy) in policies.iter().enumerate() {
        let path = admin.path(&["policies", policy, what]).and(kind, name);
        let done = admin.ask(Method::POST, &path, Bytes::new()).await;
        done.map_err(|refusal| {
            let mut refusal = refusal.missing(NO_SUCH_POLICY);
            if at > 0 {
                let before = policies[..at].join(", ");
                refusal
                    .message
                    .push_str(&format!(" (already done: {what} {before})"));
            }
            refusal
        })?;
    }
    Ok(())
}

pub async fn associate(
    admin: &Admin,
    text: &[u8],
    attach: bool,
    source: UserSource,
) -> Result<AdminReply, MinioAdminError> {
    let wanted: Association = read(text)?;
    let (user, group) = (
        source.resolve(admin, &wanted.user).await?,
        admin.stored_name(&wanted.group),
    );
    let holder = match (&*user, &*group) {
        (user, "") => PolicyTarget::User(user),
        ("", group) => PolicyTarget::Group(group),
        _ => return Err(MinioAdminError::invalid("specify either a user or a group")),
    };
    if !source.includes(admin, holder.kind_and_name().1) {
        return Err(MinioAdminError::invalid(format!(
            "a group must be given as a full DN, and {NEEDS_PROVIDER}"
        )));
    }
    if attach {
        create_if_missing(admin, holder).await?;
    }
    let has = holder.policies(admin).await?;
    let policies = wanted.policies.iter();
    let changed = policies.filter(|name| has.contains(name) != attach);
    let changed: Vec<&str> = changed.map(String::as_str).collect();
    if changed.is_empty() {
        let (kind, name) = holder.kind_and_name();
        let words =
            format!("nothing to do: this policy change is already in effect for {kind} {name}");
        return Err(MinioAdminError::new(
            StatusCode::BAD_REQUEST,
            NOTHING_TO_DO,
            words,
        ));
    }
    let (what, field) = match attach {
        true => ("attach", "policiesAttached"),
        false => ("detach", "policiesDetached"),
    };
    change(admin, holder, &changed, what).await?;
    let now = dates::rfc3339(admin.now * 1_000);
    Ok(AdminReply::Sealed(
        json!({ field: changed, "updatedAt": now }),
    ))
}

/// Sets exactly these policies. New policies are attached before old ones are detached, so
/// that no restriction is temporarily missing.
pub async fn replace(
    admin: &Admin,
    holder: PolicyTarget<'_>,
    policies: &[&str],
) -> Result<(), MinioAdminError> {
    let has = holder.policies(admin).await?;
    let has: Vec<&str> = has.iter().map(String::as_str).collect();
    let new = policies.iter().copied().filter(|name| !has.contains(name));
    let old = has.iter().copied().filter(|name| !policies.contains(name));
    change(admin, holder, &new.collect::<Vec<_>>(), "attach").await?;
    change(admin, holder, &old.collect::<Vec<_>>(), "detach").await
}

/// `mc admin policy set`, which clients used until 2023.
pub async fn set(admin: &Admin, asked: &AdminQuery) -> Result<AdminReply, MinioAdminError> {
    let name = &admin.stored_name(asked.need("userOrGroup")?);
    let holder = if asked.get("isGroup") == "true" {
        PolicyTarget::Group(name)
    } else {
        PolicyTarget::User(name)
    };
    let names = asked.get("policyName").split(',');
    let names: Vec<&str> = names.filter(|name| !name.is_empty()).collect();
    create_if_missing(admin, holder).await?;
    replace(admin, holder, &names).await?;
    Ok(AdminReply::Nothing(StatusCode::OK))
}

/// Which users and groups have which policies.
pub async fn entities(
    admin: &Admin,
    asked: &AdminQuery,
    source: UserSource,
) -> Result<AdminReply, MinioAdminError> {
    let (mut users, mut groups) = (users::all(admin).await?, groups::all(admin).await?);
    users.retain(|user| source.includes(admin, &user.name));
    groups.retain(|group| source.includes(admin, &group.name));
    let of_group = |name: &str| {
        let name = admin.stored_name(name);
        let group = groups.iter().find(|group| group.name == name)?;
        (!group.policies.is_empty() || source == UserSource::Any)
            .then(|| json!({ "group": admin.shown_name(&name), "policies": group.policies }))
    };
    let of_user = |name: &str| {
        let name = admin.stored_name(name);
        let user = users.iter().find(|user| user.name == name)?;
        let inherited: Vec<Value> = user
            .groups
            .iter()
            .filter_map(|name| of_group(name))
            .collect();
        let has_any = !user.policies.is_empty() || !inherited.is_empty();
        (has_any || source == UserSource::Any).then(|| json!({ "user": admin.shown_name(&name), "policies": user.policies, "memberOfMappings": inherited }))
    };
    let mut holders: BTreeMap<&str, (Vec<String>, Vec<String>)> = BTreeMap::new();
    for user in &users {
        for policy in &user.policies {
            holders
                .entry(policy)
                .or_default()
                .0
                .push(admin.shown_name(&user.name));
        }
    }
    for group in &groups {
        for policy in &group.policies {
            holders
                .entry(policy)
                .or_default()
                .1
                .push(admin.shown_name(&group.name));
        }
    }
    if ["user", "group", "policy"]
        .iter()
        .any(|kind| !asked.get(kind).is_empty())
    {
        holders.retain(|policy, _| asked.all("policy").contains(policy));
    }
    let of_policy =
        |(policy, (users, groups))| json!({ "policy": policy, "users": users, "groups": groups });
    Ok(AdminReply::Sealed(json!({
        "timestamp": dates::rfc3339(admin.now * 1_000),
        "userMappings": asked.all("user").into_iter().filter_map(of_user).collect::<Value>(),
        "groupMappings": asked.all("group").into_iter().filter_map(of_group).collect::<Value>(),
        "policyMappings": holders.into_iter().map(of_policy).collect::<Value>(),
    })))
}
