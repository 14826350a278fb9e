//! The two passes over a bucket. The first changes nothing, and finds out what the second has to do.
//!
//! The first pass remembers the keys that need more than the listings, so a run with few changes
//! lists the source only once. If they are too many, the second pass lists it again.

use std::cell::{Cell, RefCell};

use futures::stream::{self, StreamExt, TryStreamExt};
use minikv_base::env::clock;

use super::changes::pairs;
use super::expiry::Forecast;
use super::join::Entry;
use super::keys::OneBucket;
use super::listing::{Key, Version};
use super::plan::{self, ImportPlan};
use super::report::add;
use super::space::Needs;
use minikv_client::exit::{Exit, Failure};

/// The versions that the surveys of all buckets may remember.
pub const MAX_REMEMBERED: usize = 10_000;

#[derive(Default)]
pub struct Survey {
    pub needs: Needs,
    listed: u64,
    /// The versions of the keys that need nothing.
    unchanged: u64,
    /// The other keys. `None` if they were too many.
    pending: Option<Vec<Entry>>,
    /// The versions in `pending`.
    remembered: usize,
    doubts: Vec<Failure>,
}

impl Survey {
    /// `budget` is how many more versions may be remembered.
    fn remember(&mut self, entry: Entry, budget: &Cell<usize>) {
        let Some(pending) = &mut self.pending else {
            return;
        };
        let size = match &entry {
            Entry::Listed(key, here) => key.versions.len() + here.len(),
            Entry::Missed(..) => 1,
        };
        if let Some(left) = budget.get().checked_sub(size) {
            budget.set(left);
            self.remembered += size;
            pending.push(entry);
        } else {
            budget.set(budget.get() + self.remembered);
            self.pending = None;
        }
    }
}

impl OneBucket<'_> {
    pub async fn survey(
        &self,
        forecast: Option<&Forecast<'_>>,
        budget: &Cell<usize>,
    ) -> Result<Survey, Failure> {
        let survey = &RefCell::new(Survey {
            pending: Some(Vec::new()),
            ..Survey::default()
        });
        let visit = async |entry: Entry| {
            if let (Entry::Listed(key, _), Some(forecast)) = (&entry, forecast) {
                forecast.add(key).await?;
            }
            let survey = &mut *survey.borrow_mut();
            if let Entry::Listed(key, here) = &entry {
                survey.listed += key.versions.len() as u64;
                self.report.show_survey(survey.listed);
                if self.assess(key, here, &mut survey.needs) {
                    self.warn_of_listed(key);
                    survey.unchanged += key.versions.len() as u64;
                    return Ok(());
                }
            }
            survey.remember(entry, budget);
            Ok(())
        };
        let doubts = self.for_each_key(&|entry| Box::pin(visit(entry))).await?;
        let survey = survey.take();
        let has_leftovers = survey.pending.as_ref().is_none_or(|keys| !keys.is_empty());
        if self.args.delete && survey.listed == 0 && has_leftovers {
            let what = format!(
                "the source lists nothing in {}/{}, so --delete would remove every imported version",
                self.transfer.from, self.source.prefix
            );
            let fix =
                "check the source; if it is meant to be empty, empty the destination yourself";
            return Err(Failure::new(Exit::Precondition, what).fix(fix));
        }
        Ok(Survey { doubts, ..survey })
    }

    /// Adds the space that the missing versions need. Returns whether the listings show that there is nothing to do.
    fn assess(&self, key: &Key, here: &[Version], needs: &mut Needs) -> bool {
        let (source, now_ms) = (&key.versions, clock::wall_ms());
        let (pairs, is_complete) = match self.history(key, here) {
            Some(plan) => {
                let is_complete = plan.present == source.len();
                (plan.pairs, is_complete)
            }
            None => {
                let is_complete = plan::plan(source, here) == ImportPlan::Complete;
                (
                    pairs(source, here),
                    is_complete && here.len() >= source.len(),
                )
            }
        };
        if !is_complete {
            let all: u64 = source.iter().map(|version| version.size).sum();
            let present: u64 = pairs.iter().map(|(version, _)| version.size).sum();
            let is_paired = |copy| pairs.iter().any(|pair| std::ptr::eq(pair.1, copy));
            let replaced = here.iter().find(|copy| copy.is_null() && !is_paired(*copy));
            let replaced = replaced.filter(|_| source.iter().any(Version::is_null));
            needs.bytes += (all - present).saturating_sub(replaced.map_or(0, |copy| copy.size));
            needs.versions += source.len().saturating_sub(here.len()) as u64;
        }
        let is_unchanged = |(version, copy): &(&Version, &Version)| {
            version.is_marker || self.evidence.is_unchanged(version, copy, now_ms)
        };
        (is_complete || source.is_empty())
            && key.is_in_order()
            && pairs.iter().all(is_unchanged)
            && !self.may_have_ttl(key, here)
            && self.leftovers(key, here).is_empty()
    }

    /// The second pass.
    pub async fn copy_all(&self, survey: Survey) -> Result<(), Failure> {
        let mut doubts = survey.doubts;
        if let Some(pending) = survey.pending {
            add(&self.report.listed, survey.unchanged);
            add(&self.report.present, survey.unchanged);
            let (listed, missed): (Vec<_>, Vec<_>) = pending
                .into_iter()
                .partition(|entry| matches!(entry, Entry::Listed(..)));
            // A key can be in both lists.
            for entries in [listed, missed] {
                stream::iter(entries)
                    .map(Ok)
                    .try_for_each_concurrent(usize::from(self.args.parallel), |entry| {
                        self.handle(entry)
                    })
                    .await?;
            }
        } else {
            doubts = self
                .for_each_key(&|entry| Box::pin(self.handle(entry)))
                .await?;
        }
        for doubt in doubts {
            self.report.failure("", doubt);
        }
        Ok(())
    }
}
