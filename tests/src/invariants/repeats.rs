//! A request that is repeated with one ID takes effect at most once, and all its attempts agree on
//! the result.

use minikv_cluster::kv::Revision;

/// The revision of each write, or the index of the check that failed.
pub type Outcome = Result<Vec<Option<Revision>>, u32>;

/// The results that the attempts of one request received.
#[derive(Clone, Debug)]
pub struct RepeatedRequest {
    pub number: u64,
    pub outcomes: Vec<Outcome>,
}

/// `stored` counts the versions and delete markers of a versioned bucket, in which every write
/// leaves one. Each request must have a result.
pub fn check(requests: &[RepeatedRequest], stored: u64) -> Vec<String> {
    let mut broken = Vec::new();
    let mut written = 0;
    for RepeatedRequest { number, outcomes } in requests {
        if outcomes.iter().any(|outcome| *outcome != outcomes[0]) {
            broken.push(format!(
                "the attempts of request {number} disagree: {outcomes:?}"
            ));
        }
        match outcomes.first() {
            Some(outcome) => written += outcome.as_ref().map_or(0, Vec::len) as u64,
            None => broken.push(format!("request {number} has no result")),
        }
    }
    if written != stored {
        broken.push(format!(
            "repeated requests reported {written} writes, but {stored} were applied"
        ));
    }
    broken
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn differing_results_and_unreported_writes_are_found() {
        let written = |revision| Ok(vec![Some(Revision(revision))]);
        let found = |outcomes, stored| {
            check(
                &[RepeatedRequest {
                    number: 1,
                    outcomes,
                }],
                stored,
            )
            .len()
        };
        assert_eq!(found(vec![written(1), written(1)], 1), 0);
        assert_eq!(found(vec![Err(0), Err(0)], 0), 0);
        assert_eq!(found(vec![written(1), Err(0)], 1), 1);
        assert_eq!(found(vec![written(2)], 2), 1);
        assert_eq!(found(vec![Err(0)], 1), 1);
    }
}
