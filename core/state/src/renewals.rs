//! Renewals of TTLs in a transaction.
//!
//! Always true: the transaction checks each key that it renews. That check keeps the key from
//! changing or expiring until the decision, so a renewal needs no intent of its own.
//!
//! Elsewhere: timers (`ttl`).

use std::collections::BTreeSet;

use minikv_base::types::content::Malformed;
use minikv_base::types::{Refusal, Written};
use minikv_proto::{entry as wire, row};

use super::apply_context::{ApplyContext, Stop, written};
use super::entry::Body;
use super::ttl::check_ttl;

impl ApplyContext<'_> {
    /// Stops while another transaction holds a key that the entry renews, even only to check it. That
    /// transaction may renew it too, and would then overwrite the newer TTL.
    pub(crate) fn admit_renewals(&mut self, body: &Body) -> Result<(), Stop> {
        if let Body::Transact(wire::Transact { part, .. })
        | Body::Prepare(wire::Prepare { part, .. })
        | Body::Pending(wire::Pending { own: part, .. }) = body
        {
            for renewal in part.iter().flat_map(|part| &part.renewals) {
                let target = self.write_target(renewal.target.as_ref())?;
                self.current(&target)?;
            }
        }
        Ok(())
    }

    /// Validates the renewals of a part, and adds their results to those of its writes. Returns the
    /// timers for `start_timers`.
    pub(crate) fn plan_renewals(
        &mut self,
        part: &wire::TxnPart,
        answers: &mut Vec<Option<Written>>,
    ) -> Result<Vec<row::Timer>, Stop> {
        let mut timers = Vec::with_capacity(part.renewals.len());
        let mut seen = BTreeSet::new();
        for renewal in &part.renewals {
            let target = self.write_target(renewal.target.as_ref())?;
            let is_same = |other: &Option<wire::Target>| {
                other
                    .as_ref()
                    .is_some_and(|other| other.bucket == target.bucket.0 && other.key == target.key)
            };
            let is_checked = part.checks.iter().any(|check| is_same(&check.target));
            let is_written = part.writes.iter().any(|write| is_same(&write.target));
            if !is_checked || is_written || !seen.insert(target.current()) {
                return Err(Malformed("renewal in a transaction").into());
            }
            check_ttl(renewal.ttl_ms)?;
            let version = self.current_row(&target)?.version;
            let object = version.filter(|version| !version.delete_marker);
            answers.push(Some(written(&target, &object.ok_or(Refusal::NoSuchKey)?)));
            timers.push(row::Timer {
                bucket: target.bucket.0,
                key: target.key,
                ttl_ms: renewal.ttl_ms,
                set_ms: 0,
            });
        }
        Ok(timers)
    }

    pub(crate) fn start_timers(&mut self, timers: &[row::Timer]) -> Result<(), Stop> {
        for timer in timers {
            let target = self.timer_target(timer)?;
            let mut current = self.current_row(&target)?;
            self.replace_timer(&target, &mut current, timer.ttl_ms)?;
            self.put_current(&target, &current)?;
        }
        Ok(())
    }
}
