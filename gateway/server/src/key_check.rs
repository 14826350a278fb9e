//! The `master-keys` job: fails while stored data needs a master key that the key ring lacks.
//!
//! Searching all objects is slow, so a row in group 0 lists the ID of every key that may be in use. A
//! search is needed only if the ring lacks one of them, or if there is no row, as after a restore.
//!
//! Always true: an ID leaves the row only after a whole search has found no data that needs it.
//!
//! Elsewhere: the search (`ops::missing_keys`), a file that loses a key while the server runs (`keyring`).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use minikv_base::env::clock;
use minikv_base::jobs::{Job, JobError};
use minikv_base::types::SharedSecret;
use minikv_cluster::kv::{Kv, KvError};
use minikv_model::object::encryption::ring::KeyRing;
use minikv_model::object::encryption::stored_ring::StoredRing;
use minikv_model::object::text::{self, Syntax};
use minikv_service::ops::OpContext;
use minikv_service::ops::missing_keys::{self, KEY_CHECK_JOB, SearchDepth};

const TICK: Duration = Duration::from_secs(2);
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The pause after a check is at least this many times as long as the check.
const REST_FACTOR: u32 = 20;

/// The result of a completed check. An error names a missing key.
type Finding = Result<(), JobError>;

/// `is_named`: the ring is this server's own file, so other servers may use keys that it lacks.
pub(crate) async fn run(kv: Kv, ops: OpContext, is_gateway: bool, is_named: bool) {
    let job = kv.jobs().register(KEY_CHECK_JOB);
    // A search that fails says nothing about the ring, so backups ignore this scope.
    let searches = kv.jobs().register_for(KEY_CHECK_JOB, "search");
    loop {
        let (ring, began, idle_at) = (ops.ring(), clock::now(), kv.idle_directory());
        // A gateway cannot read the row.
        let result = if is_gateway {
            search(&kv, &ring, SearchDepth::Sample).await
        } else {
            check(&kv, &ring, &job).await
        };
        let has_failed = searches
            .report(result)
            .and_then(|found| job.report(found))
            .is_none();
        let (ended, pause) = (clock::now(), began.elapsed() * REST_FACTOR);
        while Arc::ptr_eq(&ring, &ops.ring()) {
            let is_idle = || idle_at.is_some() && idle_at == kv.idle_directory();
            if ended.elapsed() >= pause.max(CHECK_INTERVAL)
                && (has_failed || (is_named && !is_gateway && !is_idle()))
            {
                break;
            }
            clock::next_poll(TICK).await;
        }
    }
}

/// Lists the keys of a ring that is about to be used. Otherwise a restart with the earlier ring, just
/// after the first write, would find nothing to search for.
pub(crate) async fn announce(kv: &Kv, ring: &KeyRing) {
    let add = async {
        let (own, (revision, listed)) = (ids_of(&ring.stored()), read_ids(kv).await?);
        if revision != 0 && !own.is_subset(&listed) {
            write_ids(kv, revision, &(&own | &listed)).await?;
        }
        Ok::<_, KvError>(())
    };
    if !matches!(clock::timeout(TICK, add).await, Ok(Ok(()))) {
        tracing::debug!("cannot list the new master keys yet; the job {KEY_CHECK_JOB} retries");
    }
}

fn ids_of(ring: &StoredRing) -> BTreeSet<String> {
    BTreeSet::from_iter(ring.versions().map(|version| version.id().to_string()))
}

/// A file that is no key ring has no keys.
pub(crate) fn ids_in_file(file: &[u8]) -> BTreeSet<String> {
    let text = text::read(file, Syntax::Toml).ok();
    let ring = text.and_then(|text| StoredRing::parse(&text).ok());
    ring.as_ref().map(ids_of).unwrap_or_default()
}

/// Also returns the row's revision, which is 0 if there is no row.
async fn read_ids(kv: &Kv) -> Result<(u64, BTreeSet<String>), KvError> {
    let row = kv.secret(SharedSecret::KEY_IDS).await?;
    let text = String::from_utf8_lossy(&row.value);
    Ok((row.revision, text.lines().map(str::to_owned).collect()))
}

/// Returns whether the row still had this revision.
async fn write_ids(kv: &Kv, revision: u64, ids: &BTreeSet<String>) -> Result<bool, KvError> {
    let text = Vec::from_iter(ids.iter().map(String::as_str)).join("\n");
    kv.set_secret(SharedSecret::KEY_IDS, revision, text.into())
        .await
}

async fn check(kv: &Kv, ring: &KeyRing, job: &Job) -> Result<Finding, KvError> {
    let own = ids_of(&ring.stored());
    loop {
        let (revision, listed) = read_ids(kv).await?;
        let (finding, wanted) = if revision == 0 {
            (search(kv, ring, SearchDepth::All).await?, own.clone())
        } else if !own.is_subset(&listed) {
            (Ok(()), &own | &listed)
        } else if let Some(id) = listed.difference(&own).next() {
            let search = Box::pin(search(kv, ring, SearchDepth::All));
            (search_for_lost_key(job, id, search).await?, own.clone())
        } else {
            return Ok(Ok(()));
        };
        if finding.is_err() || (write_ids(kv, revision, &wanted).await? && wanted == own) {
            return Ok(finding);
        }
    }
}

/// Fails the job unless the search ends quickly, because data may need the key until it says otherwise.
async fn search_for_lost_key(
    job: &Job,
    id: &str,
    mut search: BoxFuture<'_, Result<Finding, KvError>>,
) -> Result<Finding, KvError> {
    let early = clock::timeout(TICK, &mut search).await;
    if !matches!(early, Ok(Ok(_))) {
        job.failed(JobError::persistent(format!(
            "the key ring lacks the master key {id}, which this store has had; searching for data that needs it"
        )));
    }
    match early {
        Ok(result) => result,
        Err(_) => search.await,
    }
}

async fn search(kv: &Kv, ring: &KeyRing, depth: SearchDepth) -> Result<Finding, KvError> {
    Ok(match missing_keys::find(kv, &ring.stored(), depth).await? {
        None => Ok(()),
        Some((id, what)) => Err(JobError::persistent(format!(
            "{what} cannot be decrypted, because the key ring lacks the master key {id}; put this \
             store's newest key ring back or, if the key is lost, delete the data that needs it"
        ))),
    })
}

#[cfg(test)]
mod tests {
    use minikv_base::jobs::Jobs;

    use super::*;

    async fn fails_the_job(result: Result<Finding, KvError>) -> bool {
        let jobs = Jobs::default();
        let job = jobs.register(KEY_CHECK_JOB);
        let is_ok = result.is_ok();
        let returned = search_for_lost_key(&job, "7", Box::pin(async { result })).await;
        assert_eq!(returned.is_ok(), is_ok);
        !jobs.statuses()[0].failing.is_empty()
    }

    /// A backup succeeds unless the job is failing.
    #[tokio::test]
    async fn lost_key_counts_as_needed_if_its_search_fails() {
        let no_leader = KvError::Unavailable("no leader".to_owned());
        assert!(fails_the_job(Err(no_leader)).await);
        assert!(!fails_the_job(Ok(Ok(()))).await);
    }
}
