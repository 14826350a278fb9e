//! Reads one page of tenants, users, groups, access keys, sessions or policies.
//!
//! Always true: no read is larger than the page's window. What an entry needs from another table,
//! such as a user's number of keys, is read in further windows.
//!
//! Elsewhere: the entries (`list`), tokens (`paging`).

use std::collections::{BTreeMap, BTreeSet};

use bytes::Buf;
use minikv_base::ids::TenantId;
use minikv_cluster::kv::{
    DirectoryIndex, DirectoryPage, EngineError, IdentityRange, IdentityView, IndexTerm, ListWindow,
};
use minikv_model::auth::policy::{Dialect, builtin};
use minikv_model::auth::principal::{DEFAULT_TENANT, account_number};
use minikv_model::object::dates;
use serde::de::DeserializeOwned;

use super::change::{ChangeError, Delegation, parse};
use super::groups::GroupLine;
use super::indexes::{self, EXTERNAL_USERS, GROUPS, KEYS, KeyOwner, SESSIONS, USERS};
use super::list::{
    KeyLine, ListHint, ListQuery, Listed, ListedTenant, Names, PolicyLine, TenantLine, UserLine,
    only,
};
use super::minio_attachments::follow;
use super::permissions::StoredUser;
use super::rows::{self, ALL_TENANTS, Group, Key, PolicyRow, ROOT_USER, User};
use super::sign_in::SessionLine;
use super::{Identities, suspensions};
use crate::advice::ErrorKind;
use crate::tenancy::paging::{self, TableReader};
use crate::tenancy::tenant::is_system;

type LinePage<T> = Result<DirectoryPage<T>, ChangeError>;
/// Tenant, name and row.
type RowPage<T> = Result<DirectoryPage<(TenantId, String, T)>, EngineError>;

fn range(
    index: DirectoryIndex,
    tenant: Option<TenantId>,
    terms: Option<&[IndexTerm]>,
) -> IdentityRange<'_> {
    IdentityRange {
        kind: index.id(),
        tenant,
        lookup: terms.map(|terms| (index, terms)),
    }
}

fn user_ranges(tenant: Option<TenantId>, terms: Option<&[IndexTerm]>) -> [IdentityRange<'_>; 2] {
    [USERS, EXTERNAL_USERS].map(|index| range(index, tenant, terms))
}

/// Reads the rows that the hint names, or else a window of the ranges.
fn tenant_rows<T: DeserializeOwned>(
    view: &IdentityView<'_>,
    what: &str,
    ranges: &[IdentityRange<'_>],
    hint: &ListHint,
    window: &ListWindow,
) -> RowPage<T> {
    let tenants: Option<Vec<TenantId>> = ranges.iter().map(|range| range.tenant).collect();
    let page = if let (ListHint::Named(names), Some(tenants)) = (hint, tenants) {
        let mut found = BTreeMap::new();
        for (range, tenant) in ranges.iter().zip(tenants) {
            for key in names.iter().map(|name| rows::key(range.kind, tenant, name)) {
                found.extend(view.get(&key)?.map(|row| (key.slice(1..), row)));
            }
        }
        DirectoryPage::last(found.into_iter().collect())
    } else {
        view.identity_page(ranges, window)?
    };
    Ok(DirectoryPage {
        items: rows::decode_all(page.items, None, what)?,
        next: page.next,
    })
}

/// A window of `KEYS` or `SESSIONS`, with the rows of these owners or of all.
pub(super) fn key_rows(
    view: &IdentityView<'_>,
    index: DirectoryIndex,
    owners: Option<&BTreeSet<KeyOwner<'_>>>,
    window: &ListWindow,
) -> Result<DirectoryPage<(String, Key)>, EngineError> {
    let terms: Option<Vec<IndexTerm>> =
        owners.map(|owners| owners.iter().map(|owner| owner.term()).collect());
    let page = view.identity_page(&[range(index, None, terms.as_deref())], window)?;
    let mut items = rows::decode_named(page.items, "access key")?;
    if let Some(owners) = owners {
        items.retain(|(_, key)| KeyOwner::all_of(key).any(|owner| owners.contains(&owner)));
    }
    Ok(DirectoryPage {
        items,
        next: page.next,
    })
}

fn member_bytes(name: &str) -> usize {
    size_of::<String>() + name.len()
}

impl Identities {
    pub async fn tenant_page(&self, query: ListQuery<'_>) -> LinePage<ListedTenant> {
        let own = (!query.by.all_tenants).then_some(query.by.principal.tenant);
        let look = |view: &IdentityView<'_>| -> Result<_, EngineError> {
            let page = match own {
                Some(own) => DirectoryPage::last(Vec::from_iter(view.tenant(own)?)),
                None => view.tenant_page(&query.window)?,
            };
            let mut suspended = BTreeMap::new();
            for tenant in &page.items {
                suspended.extend(suspensions::read(view, tenant.id)?.map(|row| (tenant.id, row)));
            }
            Ok((page, suspended))
        };
        let (mut page, suspended) = self.kv.identities(look).await?;
        page.items.retain(|tenant| !is_system(&tenant.name));
        let mut users: BTreeMap<u64, usize> = BTreeMap::new();
        if let (Some(first), Some(last)) = (page.items.first(), page.items.last()) {
            let ranges = user_ranges(own, None);
            let mut reader =
                TableReader::new(&self.kv, query.window.at(first.id.0.to_be_bytes().to_vec()));
            while users
                .last_key_value()
                .is_none_or(|(id, _)| *id <= last.id.0)
                && let Some(found) = reader
                    .read(|view, window| view.identity_page(&ranges, window))
                    .await?
            {
                for id in found.iter().filter_map(|(key, _)| key.first_chunk()) {
                    *users.entry(u64::from_be_bytes(*id)).or_default() += 1;
                }
            }
        }
        Ok(page.map(|tenant| ListedTenant {
            suspension: suspended.get(&tenant.id).copied().map(Into::into),
            line: TenantLine {
                account: account_number(tenant.id),
                users: users.get(&tenant.id.0).copied().unwrap_or(0),
                created: dates::rfc3339(tenant.created_ms),
                name: tenant.name,
            },
        }))
    }

    /// A position begins with the identity revision of the first page.
    pub async fn user_page(&self, mut query: ListQuery<'_>) -> LinePage<UserLine> {
        let by = query.by;
        let began_at = query.window.from.try_get_u64().ok();
        let look = |view: &IdentityView<'_>| -> Listed<DirectoryPage<(TenantId, UserLine)>> {
            let ranges = user_ranges(settled!(only(view, by, query.tenant)?), None);
            let page = tenant_rows::<User>(view, "user", &ranges, query.hint, &query.window)?;
            let (mut names, mut delegation) = (Names::new(view, by), Delegation::new(view, by));
            let mut items = Vec::new();
            for (id, name, mut row) in page.items {
                let Some(tenant) = names.get(id)? else {
                    continue;
                };
                let key = rows::user_key(id, &name);
                follow(view, id, &key, row.created_ms, &mut row.policies)?;
                let user = StoredUser {
                    tenant: id,
                    name: &name,
                    row: &row,
                };
                let line = UserLine {
                    may_manage: delegation.user(user)?.is_ok(),
                    groups: user.groups(None),
                    name,
                    tenant,
                    enabled: row.enabled,
                    access_keys: 0,
                    policies: row.policies,
                    created: dates::rfc3339(row.created_ms),
                    canonical_id: row.id,
                    self_service_keys: row.self_service_keys,
                    removed: row
                        .external
                        .as_ref()
                        .is_some_and(|external| external.removed),
                    display_name: row.external.and_then(|external| external.display_name),
                };
                items.push((id, line));
            }
            Ok(Ok(DirectoryPage {
                items,
                next: page.next,
            }))
        };
        let mut page = self.list(look).await?;
        if began_at.is_some() || page.next.is_some() {
            let (now, has_index) = self
                .kv
                .identities(|view| Ok((view.revision()?, view.has_index(KEYS)?)))
                .await?;
            let revision = began_at.unwrap_or(now).min(now);
            page.next = page
                .next
                .map(|next| [&revision.to_be_bytes()[..], &next[..]].concat().into());
            if !has_index {
                let counts = self.key_counts(revision).await?;
                return Ok(page.map(|(_, user)| UserLine {
                    access_keys: counts.get(&user.canonical_id),
                    ..user
                }));
            }
        }
        let owners: BTreeSet<KeyOwner<'_>> = page
            .items
            .iter()
            .map(|(id, user)| KeyOwner::User(*id, &user.name))
            .collect();
        let mut keys: BTreeMap<String, usize> = BTreeMap::new();
        let mut reader = TableReader::new(&self.kv, query.window.at(""));
        while let Some(found) = reader
            .read(|view, window| key_rows(view, KEYS, Some(&owners), window))
            .await?
        {
            for (_, key) in found {
                *keys.entry(key.user_id).or_default() += 1;
            }
        }
        Ok(page.map(|(_, user)| UserLine {
            access_keys: keys.get(&user.canonical_id).copied().unwrap_or(0),
            ..user
        }))
    }

    /// Groups with many members shorten the page, down to one group.
    pub async fn group_page(&self, query: ListQuery<'_>) -> LinePage<GroupLine> {
        let look = |view: &IdentityView<'_>| -> Listed<_> {
            let of = settled!(only(view, query.by, query.tenant)?);
            let ranges = [range(GROUPS, of, None)];
            let page = tenant_rows::<Group>(view, "group", &ranges, query.hint, &query.window)?;
            let (mut names, mut lines) = (Names::new(view, query.by), BTreeMap::new());
            for (id, name, mut row) in page.items {
                let Some(tenant) = names.get(id)? else {
                    continue;
                };
                let key = rows::group_key(id, &name);
                follow(view, id, &key, row.created_ms, &mut row.policies)?;
                let line = GroupLine {
                    name,
                    tenant,
                    enabled: row.enabled,
                    policies: row.policies,
                    members: Vec::new(),
                    created: dates::rfc3339(row.created_ms),
                };
                lines.insert(key.slice(1..), line);
            }
            // Named groups are read whatever the window is.
            Ok(Ok((of, lines.split_off(&query.window.from), page.next)))
        };
        let (of, mut lines, mut next) = self.list(look).await?;
        let terms: BTreeSet<IndexTerm> = lines
            .values()
            .map(|line| IndexTerm::new("group", &line.name))
            .collect();
        let terms = Vec::from_iter(terms);
        let (ranges, mut bytes) = (user_ranges(of, Some(&terms)), 0);
        let mut reader = TableReader::new(&self.kv, query.window.at(""));
        while let Some(users) = reader
            .read(|view, window| tenant_rows::<User>(view, "user", &ranges, &ListHint::All, window))
            .await?
        {
            for (tenant, name, row) in &users {
                let user = StoredUser {
                    tenant: *tenant,
                    name,
                    row,
                };
                for group in user.groups(None) {
                    if let Some(line) = lines.get_mut(&rows::group_key(*tenant, &group)[1..]) {
                        line.members.push(name.clone());
                        bytes += member_bytes(name);
                    }
                }
                while bytes > query.window.bytes
                    && lines.len() > 1
                    && let Some((key, line)) = lines.pop_last()
                {
                    bytes -= line
                        .members
                        .iter()
                        .map(|name| member_bytes(name))
                        .sum::<usize>();
                    next = Some(key);
                }
            }
        }
        Ok(DirectoryPage {
            items: lines.into_values().collect(),
            next,
        })
    }

    /// The ID, tenant name and row of access keys or sessions. `None` if there is no such user.
    async fn visible_keys(
        &self,
        query: &ListQuery<'_>,
        index: DirectoryIndex,
        user: Option<&str>,
    ) -> Result<Option<DirectoryPage<(String, String, Key)>>, ChangeError> {
        let by = query.by;
        let look = |view: &IdentityView<'_>| -> Listed<_> {
            let of = settled!(only(view, by, query.tenant)?);
            let users = user.map(|name| indexes::users_named(view, of, name));
            Ok(Ok((of, users.transpose()?.unwrap_or_default())))
        };
        let (of, users) = self.list(look).await?;
        let sees_root =
            of.is_none_or(|of| of == DEFAULT_TENANT) && by.principal.is_owner(&User::root().id);
        let owners: Option<BTreeSet<KeyOwner<'_>>> = match (user, query.hint, of) {
            (Some(ROOT_USER), ..) if sees_root => {
                Some([KeyOwner::User(DEFAULT_TENANT, ROOT_USER)].into())
            }
            (Some(_), ..) if users.is_empty() => return Ok(None),
            (Some(_), ..) => Some(indexes::owners(&users).into_iter().collect()),
            (None, ListHint::OwnedBy(users), Some(of)) => {
                Some(users.iter().map(|user| KeyOwner::User(of, user)).collect())
            }
            (None, _, of) => of.map(|of| [KeyOwner::Tenant(of)].into()),
        };
        let look = |view: &IdentityView<'_>, window: &ListWindow| {
            let page = if let (ListHint::Named(ids), None) = (query.hint, user) {
                let mut found = Vec::new();
                for id in ids.iter().filter(|id| !rows::is_session(id)) {
                    found.extend(rows::key_of(view, id)?.map(|key| (id.clone(), key)));
                }
                DirectoryPage::last(found)
            } else {
                key_rows(view, index, owners.as_ref(), window)?
            };
            let (mut names, mut items) = (Names::new(view, by), Vec::new());
            for (id, key) in page.items {
                // The rows of a deleted user's keys may still exist.
                if of.is_none_or(|of| of.0 == key.tenant)
                    && (sees_root || key.user != ROOT_USER)
                    && let Some(tenant) = names.get(TenantId(key.tenant))?
                    && rows::owner_of(view, &key)?.is_some()
                {
                    items.push((id, tenant, key));
                }
            }
            Ok(DirectoryPage {
                items,
                next: page.next,
            })
        };
        // A window may end at another tenant's key, which the token must not reveal.
        let mut reader = TableReader::new(&self.kv, query.window.clone());
        while let Some(items) = reader.read(&look).await? {
            if let Some((last, ..)) = items.last() {
                let next = (!reader.is_done()).then(|| paging::after(last));
                return Ok(Some(DirectoryPage { items, next }));
            }
        }
        Ok(Some(DirectoryPage::last(Vec::new())))
    }

    pub async fn key_page(&self, query: ListQuery<'_>, user: Option<&str>) -> LinePage<KeyLine> {
        let Some(page) = self.visible_keys(&query, KEYS, user).await? else {
            let name = user.unwrap_or_default();
            return Err(ErrorKind::Missing.error(
                format!("there is no user {name}"),
                "list users with minikv user ls",
            ));
        };
        Ok(page.map(|(access_key, tenant, key)| KeyLine {
            access_key,
            tenant,
            user: key.user,
            enabled: key.enabled,
            created: dates::rfc3339(key.created_ms),
            expires: key.expires_ms.map(dates::rfc3339),
            last_used: None,
            policy_dialect: key.policy.is_some().then_some(key.policy_dialect),
            policy: key.policy,
            name: key.name,
            description: key.description,
        }))
    }

    /// Each page has its oldest session first.
    pub async fn session_page(
        &self,
        query: ListQuery<'_>,
        user: Option<&str>,
    ) -> LinePage<SessionLine> {
        let page = self.visible_keys(&query, SESSIONS, user).await?;
        let mut page = page.unwrap_or(DirectoryPage::last(Vec::new()));
        page.items
            .retain(|(.., key)| !self.has_expired(key.expires_ms));
        page.items.sort_by_key(|(.., key)| key.created_ms);
        Ok(page.map(|(id, tenant, key)| SessionLine {
            id,
            user: key.user,
            tenant,
            kind: key.name,
            created: dates::rfc3339(key.created_ms),
            expires: dates::rfc3339(key.expires_ms.unwrap_or_default()),
        }))
    }

    pub async fn policy_page(&self, query: ListQuery<'_>) -> LinePage<PolicyLine> {
        let by = query.by;
        let look = |view: &IdentityView<'_>| -> Listed<DirectoryPage<PolicyLine>> {
            let of = settled!(only(view, by, query.tenant)?);
            let owners = of.map(|_| Some(ALL_TENANTS)).into_iter().chain([of]);
            let ranges = Vec::from_iter(owners.map(|tenant| IdentityRange {
                kind: b'p',
                tenant,
                lookup: None,
            }));
            let page =
                tenant_rows::<PolicyRow>(view, "policy", &ranges, query.hint, &query.window)?;
            let (mut names, mut lines) = (Names::new(view, by), Vec::new());
            if query.window.from.is_empty() {
                lines.extend(builtin::ALL.iter().map(|builtin| PolicyLine {
                    name: builtin.name.to_owned(),
                    tenant: None,
                    built_in: true,
                    about: Some(builtin.about.to_owned()),
                    may_give: by.covers(&builtin.policy).is_ok(),
                    dialect: Dialect::Aws,
                    dialect_difference: None,
                    ignored_denial: None,
                }));
            }
            for (id, name, row) in page.items {
                let tenant = names.get(id)?;
                if tenant.is_none() && id != ALL_TENANTS {
                    continue;
                }
                // An unreadable policy is still listed, so that it can be found.
                let policy = parse(row.text.as_bytes(), row.dialect).ok();
                let may_give = policy
                    .as_ref()
                    .is_some_and(|policy| by.covers(policy).is_ok());
                lines.push(PolicyLine {
                    name,
                    tenant,
                    built_in: false,
                    about: None,
                    may_give,
                    dialect: row.dialect,
                    ignored_denial: policy
                        .as_ref()
                        .and_then(|policy| Some(policy.check_denials().err()?.advice)),
                    dialect_difference: policy.and_then(|policy| policy.dialect_difference()),
                });
            }
            Ok(Ok(DirectoryPage {
                items: lines,
                next: page.next,
            }))
        };
        self.list(look).await
    }
}
