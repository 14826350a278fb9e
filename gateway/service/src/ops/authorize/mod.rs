//! Authorization: the only path to the store, for every operation and every caller.
//!
//! ```text
//!   find     the bucket, in a linearizable view of group 0       -> Visit: facts, and no store
//!   open     checks the action on this bucket and key            -> Opened: the store
//! ```
//! Always true:
//! * the store handle is private to this module, so an operation that skips authorization does not
//!   compile;
//! * a write that is replanned because its bucket changed is also reauthorized.
//!
//! Elsewhere: finding the bucket (`lookup`), the decision itself (`auth::permit`), suspended tenants
//! (`suspension`), buckets that are being moved (`move_gate`).

mod early_read;
mod explain;
mod lookup;
mod missing_key;
mod move_gate;
pub(super) mod receipts;
mod rules;
mod service;
mod suspension;
mod upload;
mod version_id;

use std::borrow::Cow;
use std::ops::Deref;
use std::sync::{Arc, OnceLock};

pub(super) use early_read::{find_with_version, reads_early};
pub(super) use lookup::{find, logged, look_up, look_up_with_suspension};
use minikv_model::auth::acl;
use minikv_model::auth::caller::{Caller, Override};
use minikv_model::auth::condition_values::ObjectContext;
use minikv_model::auth::permit::{Action, BucketRules};
use minikv_model::auth::policy::Policy;
use minikv_model::auth::principal::{Principal, PrincipalRole};
use minikv_model::auth::suspension::Suspensions;
use minikv_model::object::acl::ObjectAcl;
use minikv_model::object::bucket_settings::ObjectSettings;
use minikv_model::object::compression::Codec;
use minikv_model::object::encryption::BucketDefault;
use minikv_model::object::import::ImportRequest;
use minikv_model::object::requester::{WriteMethod, is_mirror};
use minikv_model::object::tags::Tags;
use minikv_model::object::token::TokenKey;
use move_gate::MoveGate;
use parking_lot::Mutex;
pub(super) use rules::{Actions, damaged_settings};
use rules::{BucketRulesCache, judge};
pub(super) use service::{BucketVisibility, as_tenant, open_browsing, open_listing, open_service};
pub(super) use suspension::confirm_caller;
pub(super) use upload::{
    UploadAccess, initiator_entry, open_completion, open_own_upload, open_upload,
};

use crate::ops::version::{acl_of, tags_of};
use crate::ops::{OpContext, OpError};
use crate::store::{
    Bucket, BucketId, ChangeFilter, FeedToken, Follower, GatewayStore, KvError, Version,
};
use crate::tenancy::bucket::BucketRef;
use crate::tenancy::identity::Identities;
use crate::tenancy::tenant::own_name;

/// The store, reachable only through authorization.
pub(super) struct GuardedStore {
    store: GatewayStore,
    rules: BucketRulesCache,
    identities: Identities,
    tokens: TokenKey,
}

impl GuardedStore {
    pub fn new(store: GatewayStore, identities: Identities, tokens: TokenKey) -> GuardedStore {
        GuardedStore {
            tokens,
            store,
            rules: BucketRulesCache::default(),
            identities,
        }
    }

    /// Ms since 1970.
    pub fn now_ms(&self) -> u64 {
        self.store.kv().now_ms()
    }

    /// The store, for a request whose pass was verified.
    pub fn for_move(&self, _: &minikv_model::object::moving::MovePass) -> &GatewayStore {
        &self.store
    }

    /// For a watch whose bucket does not exist yet.
    pub async fn feed_now(&self) -> Result<FeedToken, KvError> {
        self.store.kv().feed_now().await
    }

    /// For such a watch, which must not reveal the changes.
    pub fn follow(&self, filter: ChangeFilter, after: FeedToken) -> Follower {
        self.store.follow(filter, after)
    }

    /// For a listener to all buckets, which must authorize the bucket by its name.
    pub async fn bucket_by_id(&self, id: BucketId) -> Result<Option<Bucket>, OpError> {
        let found = self.store.kv().router().bucket_by_id(id).await;
        found.map_err(|error| OpError::kv(error, "", ""))
    }

    pub fn end_watches(&self) {
        self.store.end_followers();
    }

    #[cfg(test)]
    pub(crate) fn take_lookups(&self) -> crate::store::Lookups {
        self.store.take_lookups()
    }
}

/// A bucket that was looked up for a caller. Nothing is authorized yet.
#[derive(Clone)]
pub(super) struct ResolvedBucket<'a> {
    vault: &'a GuardedStore,
    caller: Cow<'a, Caller>,
    /// The bucket's state, with the name that the caller uses for it.
    facts: Bucket,
    /// The bucket's name in the directory, if different.
    stored_name: Option<String>,
    rules: Arc<BucketRules>,
    suspensions: Suspensions,
    /// Tags in the request body.
    new_tags: Option<&'a Tags>,
    /// `None` if the request sets no ACL.
    new_acl: Option<Box<NewAcl>>,
    /// Decoded on first use, and only if the bucket has settings.
    objects: OnceLock<Box<ObjectSettings>>,
    gate: MoveGate,
}

/// A bucket, or a key in it, on which the caller is authorized for the requested actions.
pub(super) struct AuthorizedBucket<'a> {
    visit: ResolvedBucket<'a>,
    store: Cow<'a, GatewayStore>,
    /// A decision that is deferred until the version is looked up (`settle`), because a policy
    /// depends on the version's tags, the version might have an ACL, or the caller may only list.
    late: Option<DeferredCheck>,
}

/// The inputs for deciding whether a request may set an ACL.
#[derive(Clone, Default)]
pub(super) struct NewAcl {
    /// The owner of the object being written. The new ACL is excluded, so that a request cannot
    /// authorize itself.
    pub owner: ObjectAcl,
    /// Whether the ACL grants public access.
    pub is_public: bool,
}

struct DeferredCheck {
    actions: Actions,
    found: SharedVersionFacts,
}

/// The version attributes that affect the decision. `None` until the version is looked up.
type SharedVersionFacts = Arc<Mutex<Option<VersionAccessFacts>>>;

#[derive(Default)]
pub(super) struct VersionAccessFacts {
    /// `None` if the version does not exist.
    tags: Option<Tags>,
    acl: Option<ObjectAcl>,
}

/// Looks up the bucket and authorizes `actions` on `key`, or on the bucket itself if `key` is
/// `None`.
pub(super) async fn open<'a>(
    ctx: &'a OpContext,
    caller: &'a Caller,
    actions: impl Into<Actions>,
    asked: &BucketRef,
    key: Option<&str>,
) -> Result<AuthorizedBucket<'a>, OpError> {
    find(ctx, caller, asked).await?.open(actions, key)
}

/// Like `open` for the bucket itself, in an operation that is also right while it is being moved.
pub(super) async fn open_while_moving<'a>(
    ctx: &'a OpContext,
    caller: &'a Caller,
    action: Action,
    asked: &BucketRef,
) -> Result<AuthorizedBucket<'a>, OpError> {
    let bucket = find(ctx, caller, asked).await?;
    bucket.past_move_gate().open(action, None)
}

impl<'a> ResolvedBucket<'a> {
    fn new(
        vault: &'a GuardedStore,
        caller: Cow<'a, Caller>,
        asked: &BucketRef,
        mut facts: Bucket,
        suspensions: Suspensions,
    ) -> Result<ResolvedBucket<'a>, OpError> {
        let rules = vault.rules.of(&facts);
        let found = caller.buckets();
        found.add(&asked.name, facts.tenant, rules.logged.as_ref());
        if !asked.expects(&facts.owner, facts.tenant) {
            return Err(OpError::Denied);
        }
        let stored_name = match own_name(&facts.name) {
            same if same.len() == facts.name.len() => None,
            own => {
                let own = own.to_owned();
                Some(std::mem::replace(&mut facts.name, own))
            }
        };
        Ok(ResolvedBucket {
            rules,
            suspensions,
            stored_name,
            new_tags: None,
            new_acl: None,
            vault,
            caller,
            facts,
            objects: OnceLock::new(),
            gate: MoveGate::Closed,
        })
    }

    /// Sets the tags from the request body.
    pub(crate) fn with_tags(self, tags: &'a Tags) -> ResolvedBucket<'a> {
        ResolvedBucket {
            new_tags: Some(tags),
            ..self
        }
    }

    /// Authorizes with these values instead of those in the request.
    pub fn overriding(self, values: impl IntoIterator<Item = Override>) -> ResolvedBucket<'a> {
        ResolvedBucket {
            caller: Cow::Owned(self.caller.overriding(values)),
            ..self
        }
    }

    /// Sets the ACL that the request applies.
    pub fn with_acl(self, acl: NewAcl) -> ResolvedBucket<'a> {
        ResolvedBucket {
            new_acl: Some(Box::new(acl)),
            ..self
        }
    }

    /// Authorizes the actions, or fails.
    pub fn open(
        self,
        actions: impl Into<Actions>,
        key: Option<&str>,
    ) -> Result<AuthorizedBucket<'a>, OpError> {
        let store = self.store_for(actions, key)?;
        Ok(AuthorizedBucket {
            visit: self,
            store,
            late: None,
        })
    }

    /// Whether the decision can depend on the target version.
    fn asks_version(&self, actions: Actions) -> bool {
        let policy = self.rules.policy.as_ref();
        policy.is_some_and(Policy::asks_object_tags)
            || self.caller.asks_object_tags()
            || (self.rules.has_acls() && actions.iter().any(acl::asks_object))
    }

    /// Authorizes actions on a version that was already listed or looked up.
    pub(crate) fn permit_version(
        &self,
        actions: impl Into<Actions>,
        key: &str,
        version: &Version,
    ) -> Result<(), OpError> {
        let actions = actions.into();
        let facts = match self.asks_version(actions) {
            true => self.facts_of(Some(version))?,
            false => VersionAccessFacts::default(),
        };
        self.decide(actions, Some(key), facts.tags.as_ref(), facts.acl.as_ref())
    }

    fn facts_of(&self, version: Option<&Version>) -> Result<VersionAccessFacts, OpError> {
        let with_acl = version.filter(|_| self.rules.has_acls());
        Ok(VersionAccessFacts {
            tags: version.map(|version| tags_of(self, version)).transpose()?,
            acl: with_acl.map(|version| acl_of(self, version)).transpose()?,
        })
    }

    /// Like `open`, for a version that is looked up before anything about it is returned or
    /// changed.
    pub(crate) fn open_version(
        self,
        actions: Actions,
        key: &str,
    ) -> Result<AuthorizedBucket<'a>, OpError> {
        if !self.asks_version(actions) {
            match self.store_for(actions, Some(key)) {
                // The error depends on whether the key exists.
                Err(OpError::Denied) if self.may_only_list(actions, key) => {}
                store => {
                    return Ok(AuthorizedBucket {
                        store: store?,
                        visit: self,
                        late: None,
                    });
                }
            }
        }
        if self.rules.is_moving && self.gate != MoveGate::Open {
            // The source cannot answer, because the decision needs the version.
            let closed = self.clone().with_gate(MoveGate::Closed);
            closed.check_moved(actions, Some(key))?;
        }
        let found = SharedVersionFacts::default();
        Ok(AuthorizedBucket {
            store: self.rechecked(actions, Some(key), Some(found.clone())),
            late: Some(DeferredCheck { actions, found }),
            visit: self,
        })
    }

    /// Like `open`, for a call on many keys.
    pub(crate) fn store_for(
        &self,
        actions: impl Into<Actions>,
        key: Option<&str>,
    ) -> Result<Cow<'a, GatewayStore>, OpError> {
        let actions = actions.into();
        let owner = self.new_acl.as_ref().map(|new| &new.owner);
        self.decide(actions, key, None, owner)?;
        Ok(self.rechecked(actions, key, None))
    }

    fn decide(
        &self,
        actions: Actions,
        key: Option<&str>,
        of_object: Option<&Tags>,
        acl: Option<&ObjectAcl>,
    ) -> Result<(), OpError> {
        if self.is_of_move() {
            return Ok(());
        }
        let tags = ObjectContext {
            new: self.new_tags,
            of_object,
            acl,
            opens: self.new_acl.as_ref().is_some_and(|new| new.is_public),
        };
        judge(&self.caller, actions, (&self.facts, &self.rules), key, tags)?;
        self.check_suspensions(actions)?;
        if tags.opens && self.has_own_name() {
            let why = "This ACL grants public access, but the bucket is in its tenant's own namespace, which only that tenant's users can address";
            return Err(OpError::Request(why.to_owned()));
        }
        if self.caller.asks_public() && !self.rules.has_acls() {
            self.check_public(actions, key, tags)?;
        }
        self.check_moved(actions, key)
    }

    /// Returns a store that reauthorizes a write if it is replanned because its bucket changed.
    /// `found` holds the version attributes for a deferred decision.
    fn rechecked(
        &self,
        actions: Actions,
        key: Option<&str>,
        found: Option<SharedVersionFacts>,
    ) -> Cow<'a, GatewayStore> {
        if !actions.has_write() {
            return Cow::Borrowed(&self.vault.store);
        }
        if self.is_of_move() {
            let origin = Caller::clone(&self.caller)
                .writing_by(WriteMethod::Move)
                .origin("");
            return Cow::Owned(self.vault.store.clone().with_origin(origin));
        }
        let (caller, key) = (Caller::clone(&self.caller), key.map(str::to_owned));
        let (new_tags, new_acl) = (self.new_tags.cloned(), self.new_acl.clone());
        let (sets_tags, had_acls) = (new_tags.is_some(), self.may_have_acls());
        let still_may = move |changed: &Bucket| {
            let found = found.as_ref().map(|found| found.lock());
            let (of_object, acl) = match found.as_deref() {
                None => (None, new_acl.as_ref().map(|new| &new.owner)),
                Some(Some(found)) => (found.tags.as_ref(), found.acl.as_ref()),
                // Nothing may be written before the deferred decision has been made.
                Some(None) => return false,
            };
            let tags = ObjectContext {
                new: new_tags.as_ref(),
                of_object,
                acl,
                opens: new_acl.as_ref().is_some_and(|new| new.is_public),
            };
            let rules = rules::read(changed);
            // The write was planned before the bucket's objects could have ACLs, so its tags would
            // overwrite an ACL.
            if sets_tags && !had_acls && rules.ownership.is_some() {
                return false;
            }
            let changed = (changed, &rules);
            judge(&caller, actions, changed, key.as_deref(), tags).is_ok()
        };
        let store = self.vault.store.with_recheck(Arc::new(still_may));
        Cow::Owned(store.with_origin(self.caller.origin(&self.recorded_agent(actions))))
    }

    /// The deletions of a mirror do not depend on `has_listeners`, which may be set late.
    fn recorded_agent(&self, actions: Actions) -> Cow<'_, str> {
        let has_listeners = self.rules.has_listeners;
        if !has_listeners && actions.iter().next() != Some(Action::DeleteObject) {
            return Cow::Borrowed("");
        }
        let agent = self.caller.header("user-agent");
        agent
            .filter(|agent| has_listeners || is_mirror(agent))
            .unwrap_or_default()
    }

    /// A write that requests public access is accepted only if the bucket policy already grants it.
    fn check_public(
        &self,
        actions: Actions,
        key: Option<&str>,
        tags: ObjectContext<'_>,
    ) -> Result<(), OpError> {
        const WRITES: [Action; 4] = [
            Action::PutObject,
            Action::PutObjectAcl,
            Action::PutObjectVersionAcl,
            Action::PutBucketAcl,
        ];
        if !actions.iter().any(|action| WRITES.contains(&action)) {
            return Ok(());
        }
        let anonymous = Caller::alone((**Principal::nobody()).clone());
        let needed = match key {
            Some(_) => Action::GetObject,
            None => Action::ListBucket,
        };
        let bucket = (&self.facts, &*self.rules);
        judge(&anonymous, needed.into(), bucket, key, tags).map_err(|_| OpError::NotPublic {
            action: needed.name(),
            resource: [
                self.name.as_str(),
                key.map_or("", |_| "/"),
                key.unwrap_or(""),
            ]
            .concat(),
        })
    }

    /// Authorizes an additional action on an object with these tags.
    pub fn also(&self, action: Action, key: &str, tags: &Tags) -> Result<(), OpError> {
        let tags = ObjectContext {
            of_object: Some(tags),
            ..ObjectContext::default()
        };
        let bucket = (&self.facts, &*self.rules);
        judge(&self.caller, action.into(), bucket, Some(key), tags)?;
        self.check_suspensions(action.into())
    }

    /// Whether the caller is allowed to perform `action` regardless of the object's tags or ACL.
    pub fn may(&self, action: Action, key: Option<&str>) -> bool {
        let bucket = (&self.facts, &*self.rules);
        let depends_on_version = key.is_some() && self.asks_version(action.into());
        (!depends_on_version || self.caller.role == PrincipalRole::Root)
            && self.suspended(action).is_none()
            && judge(
                &self.caller,
                action.into(),
                bucket,
                key,
                ObjectContext::default(),
            )
            .is_ok()
    }

    /// The bucket's name in the directory.
    pub fn directory_name(&self) -> &str {
        self.stored_name.as_deref().unwrap_or(&self.name)
    }

    /// Whether the bucket is in its tenant's own namespace, which other callers cannot address.
    pub(crate) fn has_own_name(&self) -> bool {
        self.stored_name.is_some()
    }

    /// Whether objects in this bucket might have an ACL. This can be true even if ACLs are now
    /// disabled.
    pub(crate) fn may_have_acls(&self) -> bool {
        self.rules.ownership.is_some()
    }

    /// The owner of an object whose record names `recorded`. `None` means the bucket owner, who owns
    /// every object while ACLs are disabled.
    pub(crate) fn effective_owner<T>(&self, recorded: Option<T>) -> Option<T> {
        recorded.filter(|_| self.rules.has_acls())
    }

    /// The bucket's access rules.
    pub fn rules(&self) -> &BucketRules {
        &self.rules
    }

    /// The encryption for writes that do not request any.
    pub fn default_encryption(&self) -> Result<Option<BucketDefault>, OpError> {
        let default = self.object_settings()?.encryption();
        default.map_err(|error| damaged_settings(self, error))
    }

    /// The codec used to compress new objects.
    pub fn codec(&self) -> Result<Option<Codec>, OpError> {
        let codec = self.object_settings()?.compression();
        codec.map_err(|error| damaged_settings(self, error))
    }

    /// The bucket settings that affect object operations, decoded once.
    pub(crate) fn object_settings(&self) -> Result<&ObjectSettings, OpError> {
        static DEFAULT: ObjectSettings = ObjectSettings::DEFAULT;
        if self.settings.is_empty() {
            return Ok(&DEFAULT);
        }
        if let Some(read) = self.objects.get() {
            return Ok(read);
        }
        let read = ObjectSettings::decode(&self.settings);
        let read = read.map_err(|error| damaged_settings(self, error))?;
        Ok(self.objects.get_or_init(|| Box::new(read)))
    }
}

impl<'a> AuthorizedBucket<'a> {
    pub fn store(&self) -> &GatewayStore {
        &self.store
    }

    /// Makes new versions keep the ID and time that `import` gives, if any.
    pub fn preserve(&mut self, import: Option<&ImportRequest>) {
        if let Some(preserved) = import.and_then(ImportRequest::preserved) {
            self.store = Cow::Owned(self.store.preserving(preserved));
        }
    }

    pub(crate) fn caller(&self) -> &Caller {
        &self.visit.caller
    }

    /// Whether the decision is deferred to `settle`.
    pub(crate) fn is_undecided(&self) -> bool {
        self.late.is_some()
    }

    /// Makes the deferred decision, now that the version is known.
    pub fn settle(&self, key: &str, version: Option<&Version>) -> Result<(), OpError> {
        let Some(DeferredCheck { actions, found }) = &self.late else {
            return Ok(());
        };
        let facts = self.facts_of(version)?;
        self.decide(*actions, Some(key), facts.tags.as_ref(), facts.acl.as_ref())?;
        *found.lock() = Some(facts);
        Ok(())
    }

    /// Returns only the bucket state.
    pub(crate) fn into_facts(self) -> Bucket {
        self.visit.facts
    }
}

impl Deref for ResolvedBucket<'_> {
    type Target = Bucket;

    fn deref(&self) -> &Bucket {
        &self.facts
    }
}

impl<'a> Deref for AuthorizedBucket<'a> {
    type Target = ResolvedBucket<'a>;

    fn deref(&self) -> &ResolvedBucket<'a> {
        &self.visit
    }
}
