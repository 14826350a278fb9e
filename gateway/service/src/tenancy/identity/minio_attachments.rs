//! Makes an attachment from MinIO's API follow a later redefinition of the policy's name.
//!
//! Such an attachment has a marker. It is a separate row, because earlier versions reject a user or
//! group with an unknown field. Its value is the holder's creation time, so it does not apply to a
//! new user or group with the same name.
//!
//! Always true: a marker is written before its attachment, and removed after it.

use bytes::Bytes;
use minikv_base::ids::TenantId;
use minikv_cluster::kv::{DirectoryPage, EngineError, IdentityChange, IdentityView, ListWindow};

use super::change::{
    ChangeError, Planned, UserRef, managed_user, may_pass_on, tenant, without_duplicates,
};
use super::groups::{GroupRef, grantable_group, managed_members};
use super::rights::Rights;
use super::{Identities, indexes, minio_names, rows};
use crate::tenancy::paging::TableReader;

#[derive(Clone, Copy)]
pub enum PolicyHolder<'a> {
    User(UserRef<'a>),
    Group(GroupRef<'a>),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AttachmentChange {
    Attach,
    AttachAndFollow,
    Detach,
}

const MARKER_ROWS: &[u8] = b"m";

/// `holder` is the key of the user's or group's row.
fn marker_key(policy: &str, holder: &[u8]) -> Bytes {
    [MARKER_ROWS, policy.as_bytes(), &b" "[..], holder]
        .concat()
        .into()
}

/// Replaces each marked policy with the one that its name in MinIO refers to now.
pub fn follow(
    view: &IdentityView<'_>,
    tenant: TenantId,
    holder: &[u8],
    created_ms: u64,
    policies: &mut Vec<String>,
) -> Result<(), EngineError> {
    for policy in policies.iter_mut() {
        let Some(name) = minio_names::redefinable(policy) else {
            continue;
        };
        if view.get(&marker_key(policy, holder))? == Some(rows::encode(&created_ms)) {
            *policy = minio_names::resolve(view, tenant, name)?;
        }
    }
    *policies = without_duplicates(policies);
    Ok(())
}

fn mark(
    view: &IdentityView<'_>,
    by: Rights<'_>,
    holder: PolicyHolder<'_>,
    policy: &str,
) -> Planned<()> {
    let Some(name) = minio_names::redefinable(policy) else {
        refuse!(
            Invalid,
            "{policy} is not a name that MinIO's API redefines; omit `follow`"
        );
    };
    let (of, key, created_ms) = match holder {
        PolicyHolder::User(who) => {
            let (of, user) = settled!(managed_user(view, by, who)?);
            (of.id, rows::user_key(of.id, who.name), user.created_ms)
        }
        PolicyHolder::Group(which) => {
            let (of, group) = settled!(grantable_group(view, by, which)?);
            settled!(managed_members(view, by, of.id, which.name)?);
            (of.id, rows::group_key(of.id, which.name), group.created_ms)
        }
    };
    settled!(may_pass_on(view, by, of, policy)?);
    settled!(may_pass_on(
        view,
        by,
        of,
        &minio_names::resolve(view, of, name)?
    )?);
    Ok(Ok((
        IdentityChange::Put(marker_key(policy, &key), rows::encode(&created_ms)),
        (),
    )))
}

fn unmark(
    view: &IdentityView<'_>,
    by: Rights<'_>,
    holder: PolicyHolder<'_>,
    policy: &str,
) -> Planned<()> {
    let holder = match holder {
        PolicyHolder::User(who) => {
            rows::user_key(settled!(tenant(view, by, who.tenant)?).id, who.name)
        }
        PolicyHolder::Group(which) => {
            rows::group_key(settled!(tenant(view, by, which.tenant)?).id, which.name)
        }
    };
    let key = marker_key(policy, &holder);
    let change = match view.get(&key)? {
        Some(_) => IdentityChange::Delete(key),
        None => IdentityChange::Nothing,
    };
    Ok(Ok((change, ())))
}

/// The row key of a marker's user or group. `marker` is its key without the first byte.
pub(super) fn holder_of(marker: &[u8]) -> Option<&[u8]> {
    marker.splitn(2, |byte| *byte == b' ').nth(1)
}

/// Whether the holder of a marker was deleted.
fn is_orphan(view: &IdentityView<'_>, marker: &[u8]) -> Result<bool, EngineError> {
    match holder_of(marker) {
        Some(holder) => Ok(view.get(holder)?.is_none()),
        None => Ok(false),
    }
}

impl Identities {
    /// Attaches or detaches a policy, and updates its marker.
    pub async fn change_attachment(
        &self,
        by: Rights<'_>,
        holder: PolicyHolder<'_>,
        policy: &str,
        change: AttachmentChange,
    ) -> Result<(), ChangeError> {
        if change == AttachmentChange::AttachAndFollow {
            self.change(&|view| mark(view, by, holder, policy)).await?;
        }
        let attach = change != AttachmentChange::Detach;
        match holder {
            PolicyHolder::User(who) => self.attach_policy(by, who, policy, attach).await?,
            PolicyHolder::Group(which) => {
                self.attach_group_policy(by, which, policy, attach).await?
            }
        }
        let marked = match change {
            AttachmentChange::AttachAndFollow => return Ok(()),
            AttachmentChange::Attach => policy,
            AttachmentChange::Detach => policy
                .strip_suffix(minio_names::QUALIFIER)
                .unwrap_or(policy),
        };
        if minio_names::redefinable(marked).is_some() {
            self.change(&|view| unmark(view, by, holder, marked))
                .await?;
        }
        Ok(())
    }

    /// Removes the markers of one deleted user or group, or of all.
    pub(super) async fn remove_orphaned_markers(
        &self,
        holder: Option<&[u8]>,
    ) -> Result<(), ChangeError> {
        let find = |view: &IdentityView<'_>, window: &ListWindow| {
            let mut items = Vec::new();
            let page = match holder {
                Some(holder) => DirectoryPage::last(indexes::markers_of(view, holder)?),
                None => view.kind_page(MARKER_ROWS[0], window)?,
            };
            for (marker, _) in page.items {
                if is_orphan(view, &marker)? {
                    items.push(marker);
                }
            }
            Ok(DirectoryPage {
                items,
                next: page.next,
            })
        };
        let mut reader = TableReader::unlimited(&self.kv);
        while let Some(orphans) = reader.read(&find).await? {
            for marker in orphans {
                self.change(&|view| {
                    let change = if is_orphan(view, &marker)? {
                        IdentityChange::Delete([MARKER_ROWS, &marker[..]].concat().into())
                    } else {
                        IdentityChange::Nothing
                    };
                    Ok(Ok((change, ())))
                })
                .await?;
            }
        }
        Ok(())
    }
}
