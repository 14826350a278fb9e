//! Public items of release 0.2 that this crate no longer uses.

use crate::auth::member::DirectoryUser;
use crate::auth::policy::Policy;
use crate::auth::session::Session;

impl DirectoryUser {
    #[deprecated(note = "use `Principal::asks_object_tags`")]
    pub fn asks_object_tags(&self) -> bool {
        let attached = self.policies.iter().map(|attached| &attached.policy);
        let mut all = attached.chain(&self.narrowed_by);
        all.any(|policy| policy.asks_object_tags())
    }
}

impl Session {
    #[deprecated(note = "use `Principal::asks_object_tags`")]
    pub fn asks_object_tags(&self) -> bool {
        self.policies.iter().any(Policy::asks_object_tags)
    }
}
