//! The change feed over all groups: pages that resume from a token, on any node.
//!
//! ```text
//!   feed_now ──> token ──> changes ──> page, next token ──> changes ──> ... nothing more: wait (`change_notifier`)
//!       list the keys meanwhile: any change that the listing misses comes after the token
//! ```
//! Always true:
//! * the changes of a key are delivered in sequence, each at least once. Changes in different
//!   groups are unordered;
//! * no change after a token is missing from the pages that follow it. If one has been discarded,
//!   the result is `TooOld`;
//! * an unreadable group delays the changes of other groups by at most a few seconds per page.
//!
//! Elsewhere: what the groups keep (`state::changes`), reading one of them (`read::changes`),
//! notifying readers (`change_notifier`).

use std::sync::atomic::AtomicUsize;

use futures::future::{join_all, try_join_all};
use minikv_base::types::{
    ChangeFilter, ChangesError, ChangesPage, FeedPosition, FeedToken, KvError,
};
use minikv_proto::entry as wire;
use minikv_state::apply_result::ApplyResult;
use minikv_state::entry::Body;
use minikv_state::read::{self, FeedPage, FeedRead};
use minikv_storage::engine::View;

use super::Kv;
use crate::group::Group;

/// The minimum number of changes that each group keeps.
const KEPT: u64 = 100_000;

/// Whether a reader accepts a position from before a restore.
#[derive(Clone, Copy)]
pub(super) enum Restores {
    Reject,
    Cross,
}

impl Kv {
    /// A token for the current position: every change acknowledged from now on comes after it. The
    /// groups start recording changes at the first call.
    pub async fn feed_now(&self) -> Result<FeedToken, KvError> {
        let groups = self.router().data_groups()?;
        let ends = groups.iter().map(|group| self.end_of_feed(group));
        let ends = try_join_all(ends).await?;
        let mut token = FeedToken::default();
        for (group, end) in groups.iter().zip(ends) {
            token.set(group.id, end);
        }
        Ok(token)
    }

    pub(super) async fn end_of_feed(&self, group: &Group) -> Result<FeedPosition, KvError> {
        if let Some(end) = group.query(read::end_of_feed).await? {
            return Ok(end);
        }
        keep_changes(group, self.router().orders_transactions()).await?;
        let end = group.query(read::end_of_feed).await?;
        end.ok_or_else(|| {
            KvError::Unavailable(format!("{} is not recording changes yet", group.id))
        })
    }

    /// Changes after a token. `limit` is divided evenly among the groups, with at least one for
    /// each.
    pub async fn changes(
        &self,
        after: &FeedToken,
        filter: &ChangeFilter,
        limit: usize,
    ) -> Result<ChangesPage, ChangesError> {
        let page = self
            .read_feeds(Restores::Reject, after, filter, limit)
            .await;
        page.map(without_placeholders)
    }

    /// Like `changes`, for a token that is saved in the store itself, and so is restored with it.
    pub async fn changes_across_restores(
        &self,
        after: &FeedToken,
        filter: &ChangeFilter,
        limit: usize,
    ) -> Result<ChangesPage, ChangesError> {
        let page = self.read_feeds(Restores::Cross, after, filter, limit).await;
        page.map(without_placeholders)
    }

    /// The token to continue from after `changes_across_restores` returned `TooOld`. It skips only
    /// what was discarded: a group that still has the reader's position keeps it.
    pub async fn feed_after_gap(&self, after: &FeedToken) -> Result<FeedToken, KvError> {
        let (mut token, all) = (FeedToken::default(), ChangeFilter::default());
        for group in self.router().data_groups()? {
            let from = after.position(group.id);
            let position = match self
                .changes_of(Restores::Cross, &group, from, &all, 0)
                .await
            {
                Ok(_) => from,
                Err(ChangesError::Kv(error)) => return Err(error),
                Err(ChangesError::TooOld) => {
                    let look = |view: &dyn View| read::after_gap(view, from);
                    match group.query(look).await? {
                        Some(position) => position,
                        None => self.end_of_feed(&group).await?,
                    }
                }
            };
            token.set(group.id, position);
        }
        Ok(token)
    }

    pub(super) async fn read_feeds(
        &self,
        restores: Restores,
        after: &FeedToken,
        filter: &ChangeFilter,
        limit: usize,
    ) -> Result<ChangesPage, ChangesError> {
        let groups = self.router().data_groups()?;
        if !after.is_of(|id| groups.iter().any(|group| group.id == id)) {
            return Err(ChangesError::TooOld);
        }
        let share = (limit / groups.len().max(1)).max(1);
        let reads = groups
            .iter()
            .map(|group| self.unread_changes(restores, group, after, filter, share));
        let mut page = ChangesPage {
            changes: Vec::new(),
            next: FeedToken::default(),
            more: false,
        };
        let mut failed = None;
        for (group, read) in groups.iter().zip(join_all(reads).await) {
            match read {
                Ok((of_group, held)) => {
                    page.more |= of_group.next < of_group.end || !held.is_empty();
                    held.into_iter()
                        .for_each(|entry| page.next.hold(group.id, entry));
                    let next =
                        minikv_base::planted!("token-skips-a-group", of_group.end, of_group.next);
                    page.next.set(group.id, next);
                    page.changes.extend(of_group.changes);
                }
                Err(ChangesError::TooOld) => return Err(ChangesError::TooOld),
                Err(error) => {
                    failed = Some(error);
                    page.next.keep_group_of(after, group.id);
                }
            }
        }
        page.more |= failed.is_some();
        match failed {
            Some(error) if page.next == *after => Err(error),
            _ => Ok(page),
        }
    }

    /// A group's page, and the held entries that did not fit into it.
    async fn unread_changes(
        &self,
        restores: Restores,
        group: &Group,
        after: &FeedToken,
        filter: &ChangeFilter,
        most: usize,
    ) -> Result<(FeedPage, Vec<FeedPosition>), ChangesError> {
        let (from, mut held) = (
            after.position(group.id),
            Vec::from_iter(after.held(group.id)),
        );
        if held.is_empty() {
            return Ok((
                self.changes_of(restores, group, from, filter, most).await?,
                held,
            ));
        }
        let look = |view: &dyn View| {
            let (mut changes, mut entries) = (Vec::new(), 0);
            while let Some(entry) = held.get(entries).filter(|_| changes.len() < most) {
                let Some(rest) = read::rest_of_entry(view, group.id, *entry, filter)? else {
                    return Ok(None);
                };
                changes.extend(rest);
                entries += 1;
            }
            Ok(Some((changes, entries)))
        };
        let (changes, entries) = Box::pin(group.query(look))
            .await?
            .ok_or(ChangesError::TooOld)?;
        held.drain(..entries);
        // A key's later changes must not overtake a held one.
        let most = if held.is_empty() { most } else { 0 };
        let mut page = Box::pin(self.changes_of(restores, group, from, filter, most)).await?;
        page.changes.splice(..0, changes);
        Ok((page, held))
    }

    async fn changes_of(
        &self,
        restores: Restores,
        group: &Group,
        from: FeedPosition,
        filter: &ChangeFilter,
        most: usize,
    ) -> Result<FeedPage, ChangesError> {
        let new_blocks = AtomicUsize::new(0);
        let look = |view: &dyn View| match restores {
            Restores::Reject => {
                let (from, is_spent) =
                    self.inner
                        .feed_summaries
                        .skip(view, group.id, from, filter, &new_blocks)?;
                read::changes(
                    view,
                    group.id,
                    from,
                    filter,
                    if is_spent { 0 } else { most },
                )
            }
            Restores::Cross => read::changes_across_restores(view, group.id, from, filter, most),
        };
        let mut found = group.query_stale(look).await?;
        if found == FeedRead::Behind {
            // The token comes from a node whose replica is ahead of the local one.
            found = group.query(look).await?;
        }
        match found {
            FeedRead::Page(page) => Ok(page),
            // `Behind` means that the store was restored from an older copy, or that the token is from
            // another store.
            FeedRead::TooOld | FeedRead::Behind => Err(ChangesError::TooOld),
        }
    }
}

pub(super) fn without_placeholders(mut page: ChangesPage) -> ChangesPage {
    page.changes.retain(|change| !change.is_placeholder());
    page
}

/// Upgrades a feed that was started before cluster version 6, so that it records the older version
/// that a removal exposes.
pub async fn upgrade_feed(group: &Group) -> Result<(), KvError> {
    if group.query_stale(read::feed_needs_upgrade).await? {
        keep_changes(group, false).await?;
    }
    Ok(())
}

pub(super) async fn keep_changes(group: &Group, record_contents: bool) -> Result<(), KvError> {
    let body = Body::KeepChanges(wire::KeepChanges {
        limit: KEPT,
        record_uncovered: true,
        record_contents,
    });
    match group.propose_idempotent(body).await? {
        ApplyResult::Done(_) => Ok(()),
        ApplyResult::Refused(why) => Err(why.into()),
        ApplyResult::TryAgain(why) => Err(KvError::Unavailable(format!("{}: {why}", group.id))),
    }
}
