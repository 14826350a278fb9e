//! `mc admin policy`.
//!
//! As with `minikv policy put`, a new policy belongs to the caller's tenant, and a shared one stays
//! shared. A built-in name is redefined only for the caller's tenant.
//!
//! Elsewhere: which policy a name refers to (`tenancy::identity::minio_names`).

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures::future::join_all;
use http::{Method, StatusCode};
use minikv_model::auth::policy::{Dialect, builtin};
use minikv_model::object::dates;
use minikv_service::tenancy::identity::groups::GroupLine;
use minikv_service::tenancy::identity::list::{ListHint, PolicyDocument, PolicyLine, UserLine};
use minikv_service::tenancy::identity::minio_names;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::Mutex;

use super::json_text::{JsonEntries, object};
use super::ldap::{NEEDS_PROVIDER, UserSource, create_if_missing};
use super::port::{Admin, CONCURRENT_READS, MinioAdminError, Path};
use super::{AdminQuery, AdminReply, groups, read, users};

pub(crate) const NO_SUCH_POLICY: &str = "XMinioAdminNoSuchPolicy";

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
    pub(crate) fn kind_and_name(&self) -> (&'static str, &str) {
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

fn stored<'a>(admin: &'a Admin, name: &'a str) -> Result<&'a str, MinioAdminError> {
    admin.policy_names.stored(name).ok_or_else(|| {
        let mut words = format!("there is no policy {name}; create it with mc admin policy create");
        if builtin::find(name).is_some() {
            words.push_str(&format!(
                ", or use minikv:{name} for minikv's built-in policy"
            ));
        }
        MinioAdminError::new(StatusCode::NOT_FOUND, NO_SUCH_POLICY, words)
    })
}

/// The stored names for an attachment to a user or group that `has` these. Repeating the attachment
/// of a built-in policy that MinIO lacks is not an error.
pub(crate) fn to_attach(
    admin: &Admin,
    names: &[&str],
    has: &[String],
) -> Result<Vec<String>, MinioAdminError> {
    let resolve = |name: &&str| match stored(admin, name) {
        Err(_) if has.iter().any(|held| held == name) => Ok((*name).to_owned()),
        found => found.map(str::to_owned),
    };
    names.iter().map(resolve).collect()
}

fn difference(names: &[String], without: &[String]) -> Vec<String> {
    names
        .iter()
        .filter(|name| !without.contains(name))
        .cloned()
        .collect()
}

/// The policies available to users of the caller's tenant.
async fn listed(admin: &Admin, hint: ListHint) -> Result<Vec<PolicyLine>, MinioAdminError> {
    admin
        .list(&admin.path(&["policies"]).with_hint(hint), "policies")
        .await
}

/// The path of a policy: in the tenant if it is defined there, otherwise without a tenant.
fn policy_path(admin: &Admin, all: &[PolicyLine], name: &str) -> Path {
    let path = Path::of(&["policies", name]);
    let is_of_tenant = |policy: &PolicyLine| policy.name == name && policy.tenant.is_some();
    if all.iter().any(is_of_tenant) {
        path.and("tenant", &admin.tenant)
    } else {
        path
    }
}

async fn text(admin: &Admin, name: &str) -> Result<String, MinioAdminError> {
    let path = admin.path(&["policies", stored(admin, name)?]);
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
    let mut names = BTreeSet::from(builtin::ALSO_IN_MINIO.map(str::to_owned));
    for policy in listed(admin, ListHint::All).await? {
        if !policy.built_in {
            names.insert(admin.policy_names.shown(&policy.name));
        }
    }
    let mut listed = JsonEntries::default();
    for names in Vec::from_iter(names).chunks(CONCURRENT_READS) {
        let texts = join_all(names.iter().map(|name| text(admin, name))).await;
        for (name, text) in names.iter().zip(texts) {
            match text {
                // A parallel call has removed it.
                Err(error) if error.code == NO_SUCH_POLICY => {}
                text => admin.memory.add(listed.insert(name, text?))?,
            }
        }
    }
    Ok(AdminReply::Json(listed.into_object()))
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
    let mut stored = admin.policy_names.for_writing(name);
    let hint = ListHint::Named([stored.clone(), minio_names::qualified(name)].into());
    let all = listed(admin, hint).await?;
    // A policy such as `minio-admin` may be unrelated to `admin`, and is then not overwritten.
    let is_import = builtin::ALSO_IN_MINIO.contains(&name)
        && all.iter().any(|policy| {
            policy.name == stored
                && policy
                    .tenant
                    .as_deref()
                    .is_none_or(|tenant| tenant == "default")
                && policy.dialect == Dialect::Minio
        });
    if stored != name && !is_import {
        stored = minio_names::qualified(name);
    }
    let mut path = policy_path(admin, &all, &stored);
    if !all.iter().any(|policy| policy.name == stored) {
        if builtin::find(name).is_some() {
            path = path.and("tenant", &admin.tenant);
        }
        path = path.and("dialect", &dialect.to_string());
    }
    admin.ask(Method::PUT, &path, text).await?;
    Ok(AdminReply::Nothing(StatusCode::OK))
}

/// As in MinIO, removing a missing policy succeeds.
pub async fn remove(admin: &Admin, name: &str) -> Result<AdminReply, MinioAdminError> {
    let stored = admin.policy_names.stored(name);
    let all = listed(admin, ListHint::named(stored.unwrap_or(name))).await?;
    if let Some(stored) = stored {
        let done = admin
            .ask(
                Method::DELETE,
                &policy_path(admin, &all, stored),
                Bytes::new(),
            )
            .await;
        // A tenant's administrator also gets NotFound for a policy of all tenants, which remains.
        if let Err(error) = done
            && (error.code != "NotFound" || text(admin, name).await.is_ok())
        {
            return Err(error.missing(NO_SUCH_POLICY));
        }
    }
    Ok(AdminReply::Nothing(StatusCode::OK))
}

/// Whether the caller asked for this stored policy by a name that can be redefined.
fn follows(stored: &str, names: &[&str]) -> bool {
    minio_names::redefinable(stored).is_some_and(|name| names.contains(&name))
}

/// Makes the policies that a user was created with follow redefinitions.
pub async fn follow(admin: &Admin, user: &str, names: &[&str]) -> Result<(), MinioAdminError> {
    let mut policies = to_attach(admin, names, &[])?;
    policies.retain(|policy| follows(policy, names));
    match change(admin, PolicyTarget::User(user), &policies, names, "attach").await {
        // Creating a user with policies does not require the permission to attach them.
        Err(error) if error.status == StatusCode::FORBIDDEN => Ok(()),
        done => done,
    }
}

/// Attaches or detaches policies of a user or group. If one fails, the message lists those that
/// were already changed. `names` are the names that the caller used.
async fn change(
    admin: &Admin,
    holder: PolicyTarget<'_>,
    policies: &[String],
    names: &[&str],
    what: &str,
) -> Result<(), MinioAdminError> {
    let (kind, name) = holder.kind_and_name();
    for (at, policy) in policies.iter().enumerate() {
        let mut path = admin
            .path(&["policies", policy.as_str(), what])
            .and(kind, name);
        if what == "attach" && follows(policy, names) {
            path = path.and("follow", "true");
        }
        let done = admin.ask(Method::POST, &path, Bytes::new()).await;
        // A parallel call may have detached it.
        let is_missing = done
            .as_ref()
            .is_err_and(|error| error.status == StatusCode::NOT_FOUND);
        if is_missing && what == "detach" && !holder.policies(admin).await?.contains(policy) {
            continue;
        }
        done.map_err(|refusal| {
            let mut refusal = refusal.missing(NO_SUCH_POLICY);
            if at > 0 {
                let before = admin.policy_names.all_shown(&policies[..at]).join(", ");
                refusal
                    .message
                    .push_str(&format!(" (already done: {what} {before})"));
            }
            refusal
        })?;
    }
    Ok(())
}

pub(crate) async fn associate(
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
    let names: Vec<&str> = wanted.policies.iter().map(String::as_str).collect();
    let kept = if attach {
        to_attach(admin, &names, &has)?
    } else {
        Vec::new()
    };
    let added = difference(&kept, &has);
    // A name also covers the built-in policy that was attached before the name was redefined.
    let mut removed = difference(&has, &kept);
    removed.retain(|held| {
        names
            .iter()
            .any(|name| held == name || admin.policy_names.stored(name) == Some(held.as_str()))
    });
    if added.is_empty() && removed.is_empty() {
        let (kind, name) = holder.kind_and_name();
        let words =
            format!("nothing to do: this policy change is already in effect for {kind} {name}");
        return Err(MinioAdminError::new(
            StatusCode::BAD_REQUEST,
            NOTHING_TO_DO,
            words,
        ));
    }
    change(admin, holder, &added, &names, "attach").await?;
    change(admin, holder, &removed, &names, "detach").await?;
    let (field, changed) = if attach {
        ("policiesAttached", added)
    } else {
        ("policiesDetached", removed)
    };
    let changed = admin.policy_names.all_shown(&changed);
    let now = dates::rfc3339(admin.now * 1_000);
    Ok(AdminReply::Sealed(
        json!({ field: changed, "updatedAt": now }).to_string(),
    ))
}

/// Sets exactly these policies. New policies are attached before old ones are detached, so
/// that no restriction is temporarily missing.
pub async fn replace(
    admin: &Admin,
    holder: PolicyTarget<'_>,
    policies: &[&str],
) -> Result<(), MinioAdminError> {
    // Interleaved replacements would leave a mix of their policies.
    static TURN: Mutex<()> = Mutex::const_new(());
    let _turn = TURN.lock().await;
    let has = holder.policies(admin).await?;
    let wanted = to_attach(admin, policies, &has)?;
    change(
        admin,
        holder,
        &difference(&wanted, &has),
        policies,
        "attach",
    )
    .await?;
    change(
        admin,
        holder,
        &difference(&has, &wanted),
        policies,
        "detach",
    )
    .await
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
pub(crate) async fn entities(
    admin: &Admin,
    asked: &AdminQuery,
    source: UserSource,
) -> Result<AdminReply, MinioAdminError> {
    let named = |kind| {
        asked
            .all(kind)
            .into_iter()
            .map(|name| admin.stored_name(name))
    };
    let is_by_name =
        asked.get("policy").is_empty() && named("user").chain(named("group")).next().is_some();
    let hint = |names| {
        if is_by_name {
            ListHint::Named(names)
        } else {
            ListHint::All
        }
    };
    let policies = asked.all("policy");
    let mut holders: BTreeMap<String, [JsonEntries; 2]> = BTreeMap::new();
    let mut add_holder = |kind: usize, name: &str, attached: &[String]| -> usize {
        attached
            .iter()
            .filter(|policy| {
                !is_by_name && (policies.is_empty() || policies.contains(&policy.as_str()))
            })
            .map(|policy| {
                holders.entry(policy.clone()).or_default()[kind].push(json!(admin.shown_name(name)))
            })
            .sum()
    };
    let (mut users, mut groups) = (Vec::<UserLine>::new(), Vec::<GroupLine>::new());
    let wanted: BTreeSet<String> = named("user").collect();
    let mut keep = |mut user: UserLine| {
        if !source.includes(admin, &user.name) {
            return 0;
        }
        user.policies = admin.policy_names.all_shown(&user.policies);
        let bytes = add_holder(0, &user.name, &user.policies);
        users.extend(wanted.contains(&user.name).then_some(user));
        bytes
    };
    admin.each("users", hint(wanted.clone()), &mut keep).await?;
    let wanted: BTreeSet<String> = users
        .iter()
        .flat_map(|user| user.groups.clone())
        .chain(named("group"))
        .collect();
    let mut keep = |mut group: GroupLine| {
        if !source.includes(admin, &group.name) {
            return 0;
        }
        group.policies = admin.policy_names.all_shown(&group.policies);
        group.members = Vec::new();
        let bytes = add_holder(1, &group.name, &group.policies);
        groups.extend(wanted.contains(&group.name).then_some(group));
        bytes
    };
    admin
        .each("groups", hint(wanted.clone()), &mut keep)
        .await?;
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
    let mut of_policies = JsonEntries::default();
    for (policy, [users, groups]) in holders {
        of_policies.push(object([
            ("policy", json!(policy).to_string()),
            ("users", users.into_array()),
            ("groups", groups.into_array()),
        ]));
    }
    let of_users: Value = asked.all("user").into_iter().filter_map(of_user).collect();
    let of_groups: Value = asked
        .all("group")
        .into_iter()
        .filter_map(of_group)
        .collect();
    Ok(AdminReply::Sealed(object([
        (
            "timestamp",
            json!(dates::rfc3339(admin.now * 1_000)).to_string(),
        ),
        ("userMappings", of_users.to_string()),
        ("groupMappings", of_groups.to_string()),
        ("policyMappings", of_policies.into_array()),
    ])))
}
