//! Keeps requests away from the keys that `import --move` has not moved yet.
//!
//! Always true:
//! * no interface shows or changes a bucket that is being moved as if it were whole;
//! * the command learns what a request needs only after the request is authorized, unless the decision
//!   depends on the object.

use minikv_model::auth::canonical;
use minikv_model::auth::permit::Action;
use minikv_model::auth::principal::PrincipalRole;
use minikv_model::object::header_search;
use minikv_model::object::moving::{
    self, DetailRights, KEY_RECORDS, ListedVersion, MergedListing, MoveNeed, MovePass, MoveStep,
    ReadRights, record_name,
};
use minikv_model::object::tags::Tags;

use super::{Actions, ResolvedBucket};
use crate::ops::list_details::detail_actions;
use crate::ops::{OpError, move_ledger};

/// The keys in one `MoveStep` must fit in a header.
const MAX_NAMED_BYTES: usize = 16 << 10;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum MoveGate {
    Closed,
    /// Closed, for a GET or HEAD that the source could answer.
    ClosedToRead,
    Open,
}

impl<'a> ResolvedBucket<'a> {
    /// The S3 port has checked its age. A probe must not become a real request by expiring here.
    fn pass(&self) -> Option<MovePass> {
        Some(MovePass::genuine(&self.caller.request().headers, &self.vault.tokens)?.0)
    }

    /// Whether the command sends this request for itself. Neither the gate nor a policy stops it.
    pub(super) fn is_of_move(&self) -> bool {
        self.rules.is_moving
            && self.caller.role == PrincipalRole::Root
            && self.pass().is_some_and(|pass| pass.client.is_none())
    }

    fn needs(&self, step: MoveStep) -> OpError {
        let bucket = self.directory_name().to_owned();
        OpError::NotMoved(self.pass().map(|_| Box::new(MoveNeed { bucket, step })))
    }

    /// For a request that is authorized.
    #[inline]
    pub(super) fn check_moved(&self, actions: Actions, key: Option<&str>) -> Result<(), OpError> {
        let has_pass =
            || header_search::find(&self.caller.request().headers, moving::HEADER).is_some();
        if self.rules.is_moving || (actions.has_write() && has_pass()) {
            return self.check_gate(actions, key);
        }
        Ok(())
    }

    fn check_gate(&self, actions: Actions, key: Option<&str>) -> Result<(), OpError> {
        if self.gate == MoveGate::Open {
            return Ok(());
        }
        let pass = self.pass().unwrap_or_default();
        let has = |wanted: Action| actions.iter().any(|action| action == wanted);
        let is_moved = |key| (pass.moved).contains(&MovePass::digest(self.directory_name(), key));
        let is_closed = self.rules.is_moving && !self.is_of_move();
        let step = match key {
            _ if !is_closed => None,
            Some(key) if is_moved(key) => None,
            Some(key) if self.gate == MoveGate::ClosedToRead => {
                Some(MoveStep::Read(key.to_owned(), self.read_rights(key)))
            }
            Some(key) => Some(MoveStep::Move(vec![key.to_owned()])),
            None if has(Action::DeleteBucket) => Some(MoveStep::CheckEmpty),
            None if has(Action::ListBucket)
                || has(Action::ListBucketVersions)
                || has(Action::PutReplicationConfiguration)
                || (has(Action::PutBucketObjectLockConfiguration) && self.lock.is_none()) =>
            {
                return Err(OpError::NotMoved(None));
            }
            None => None,
        };
        match step.or(pass.is_probe.then_some(MoveStep::Nothing)) {
            Some(step) => Err(self.needs(step)),
            None => Ok(()),
        }
    }

    fn read_rights(&self, key: &str) -> ReadRights {
        ReadRights {
            absence: self.may_learn_absence(key),
            tags: self.may(Action::GetObjectTagging, Some(key)),
            retention: self.may(Action::GetObjectRetention, Some(key)),
            hold: self.may(Action::GetObjectLegalHold, Some(key)),
            is_signed: self.caller.request().signature.is_some(),
        }
    }

    /// For an operation that shows no keys, or knows that its key is moved.
    pub(crate) fn past_move_gate(self) -> ResolvedBucket<'a> {
        self.with_gate(MoveGate::Open)
    }

    pub(super) fn with_gate(self, gate: MoveGate) -> ResolvedBucket<'a> {
        ResolvedBucket { gate, ..self }
    }

    async fn are_moved(&self, keys: &[&str]) -> Result<Vec<bool>, OpError> {
        let name = |key: &&str| record_name(KEY_RECORDS, self.directory_name(), key);
        let names = Vec::from_iter(keys.iter().map(name));
        let found = move_ledger::look_up(self.vault.store.kv(), &names).await;
        let found = found.map_err(|error| OpError::kv(error, &self.name, ""))?;
        Ok(found.iter().map(Option::is_some).collect())
    }

    /// Lets a GET or HEAD of a moved key through, so that it needs no second request.
    pub(crate) async fn for_reading(self, key: &str) -> Result<ResolvedBucket<'a>, OpError> {
        let is_whole = !self.rules.is_moving || self.is_of_move();
        if is_whole || Box::pin(self.are_moved(&[key])).await? == [true] {
            return Ok(self.past_move_gate());
        }
        Ok(self.with_gate(MoveGate::ClosedToRead))
    }

    /// Which keys of a DeleteObjects are moved. Fails unless all that the caller may delete are,
    /// because the request is sent again as a whole.
    pub(crate) async fn check_all_moved(&self, keys: &[&str]) -> Result<Vec<bool>, OpError> {
        let are_moved = self.are_moved(keys).await?;
        let (mut named, mut bytes) = (Vec::new(), 0);
        let is_allowed = |key, action: Action| {
            let decided = self.decide(action.into(), Some(key), None, None);
            matches!(decided, Ok(()) | Err(OpError::NotMoved(_)))
        };
        for (key, is_moved) in keys.iter().zip(&are_moved) {
            if !is_moved
                && bytes < MAX_NAMED_BYTES
                && (is_allowed(key, Action::DeleteObject)
                    || is_allowed(key, Action::DeleteObjectVersion))
            {
                bytes += key.len();
                named.push((*key).to_owned());
            }
        }
        if named.is_empty() {
            return Ok(are_moved);
        }
        Err(self.needs(MoveStep::Move(named)))
    }

    /// Whether a listing must return no entries. Fails if the command has yet to merge the page.
    pub(crate) fn omits_entries(
        &self,
        listing: impl FnOnce() -> MergedListing,
    ) -> Result<bool, OpError> {
        if !self.rules.is_moving || self.is_of_move() {
            return Ok(false);
        }
        let Some(pass) = self.pass().filter(|pass| pass.omits_entries) else {
            return Err(self.needs(MoveStep::List(listing())));
        };
        if pass.listed.is_empty() {
            return Ok(true);
        }
        let rights = pass.listed.iter().map(|it| self.detail_rights(it));
        let rights = rights.map(Option::unwrap_or_default).collect();
        Err(self.needs(MoveStep::Show(rights)))
    }

    /// `None` if the decision needs more than the command knows, such as the version's ACL.
    fn detail_rights(&self, version: &ListedVersion) -> Option<DetailRights> {
        if self.rules.has_acls() && self.caller.role != PrincipalRole::Root {
            return None;
        }
        let key = canonical::decode(&version.key, false).ok()?;
        let its_tags = Tags::of_header(canonical::query_pairs(&version.tags).ok()?).ok()?;
        let decide = |action: Action| self.decide(action.into(), Some(&key), Some(&its_tags), None);
        let [metadata, tags] = detail_actions(version.is_latest).map(|it| decide(it).is_ok());
        Some(DetailRights { metadata, tags })
    }
}
