//! A lock is held until its TTL has passed since the last renewal was sent, and fencing tokens only
//! increase.
//!
//! ```text
//!   client A   renew ───── renewed                          | ttl after the request
//!                          |<── must not appear absent ────>|
//! ```
//! Times are simulation times. Node clocks may run 10% fast, so the last 10% of the TTL is not
//! relied on.

use crate::cluster::history::NEVER;
use crate::cluster::locks::{LockCall, LockRequest, LockResponse, TTL};

/// The interval in which a lock is definitely held: from the response until its TTL ends.
struct Held {
    from: u64,
    until: u64,
}

fn held(call: &LockCall, calls: &[LockCall]) -> Option<Held> {
    let (LockRequest::Take | LockRequest::Renew(_), LockResponse::There(_)) =
        (call.asked, call.told)
    else {
        return None;
    };
    let ttl = TTL.as_nanos() as u64;
    let until = call.called + ttl - ttl / 10;
    // A client only releases a lock that it acquired, so a release never affects another client's
    // lock.
    let given_back = calls.iter().filter(|other| {
        other.lock == call.lock
            && other.asked == LockRequest::GiveBack
            && other.called >= call.returned
    });
    let until = given_back.map(|other| other.called).fold(until, u64::min);
    Some(Held {
        from: call.returned,
        until,
    })
}

/// Whether this call observed that the lock is gone.
fn has_seen_it_gone(call: &LockCall, of: &LockCall) -> bool {
    match call.told {
        LockResponse::Free => true,
        LockResponse::There(_) => call.told != of.told,
        LockResponse::Lost => {
            matches!(call.asked, LockRequest::Renew(revision) if of.told == LockResponse::There(revision))
        }
        LockResponse::GivenBack | LockResponse::Nothing => false,
    }
}

pub fn check(calls: &[LockCall]) -> Vec<String> {
    let mut broken = Vec::new();
    for call in calls.iter().filter(|call| call.returned != NEVER) {
        let Some(held) = held(call, calls) else {
            continue;
        };
        let early = calls.iter().find(|other| {
            let within = other.called >= held.from && other.returned <= held.until;
            other.lock == call.lock && within && has_seen_it_gone(other, call)
        });
        if let Some(early) = early {
            broken.push(format!("a lock expired early:\n    {call}\n    {early}"));
        }
        let older = calls.iter().find(|other| {
            let LockResponse::There(revision) = other.told else {
                return false;
            };
            let is_later = other.lock == call.lock && other.called >= call.returned;
            is_later && matches!(call.told, LockResponse::There(before) if revision < before)
        });
        if let Some(older) = older {
            broken.push(format!("a revision decreased:\n    {call}\n    {older}"));
        }
    }
    broken
}

#[cfg(test)]
mod tests {
    use minikv_cluster::kv::Revision;

    use super::*;

    const SECOND: u64 = 1_000_000_000;
    const FIRST: LockResponse = LockResponse::There(Revision(1));

    fn call(asked: LockRequest, told: LockResponse, called: u64) -> LockCall {
        LockCall {
            lock: 1,
            asked,
            called,
            returned: called + SECOND / 10,
            told,
        }
    }

    #[test]
    fn lock_that_expires_early_is_detected() {
        let taken = call(LockRequest::Take, FIRST, 0);
        let look = |told, at| call(LockRequest::Look, told, at);
        assert!(
            check(&[
                taken,
                look(FIRST, SECOND),
                look(LockResponse::Free, 5 * SECOND)
            ])
            .is_empty()
        );
        assert_eq!(
            check(&[taken, look(LockResponse::Free, 2 * SECOND)]).len(),
            1
        );
        let renewed = call(LockRequest::Renew(Revision(1)), FIRST, 3 * SECOND);
        assert_eq!(
            check(&[taken, renewed, look(LockResponse::Free, 5 * SECOND)]).len(),
            1
        );
        let other = call(LockRequest::Take, LockResponse::There(Revision(2)), SECOND);
        assert_eq!(check(&[taken, other]).len(), 1, "two hold it");
        let lost = call(
            LockRequest::Renew(Revision(1)),
            LockResponse::Lost,
            2 * SECOND,
        );
        assert_eq!(check(&[taken, lost]).len(), 1);
        let back = call(LockRequest::GiveBack, LockResponse::GivenBack, SECOND);
        assert!(check(&[taken, back, look(LockResponse::Free, 2 * SECOND)]).is_empty());
    }

    #[test]
    fn decreasing_fencing_token_is_detected() {
        let second = call(LockRequest::Take, LockResponse::There(Revision(2)), 0);
        let first = call(LockRequest::Take, FIRST, 9 * SECOND);
        assert_eq!(check(&[second, first]).len(), 1);
        assert!(
            check(&[
                first,
                call(
                    LockRequest::Take,
                    LockResponse::There(Revision(2)),
                    19 * SECOND
                )
            ])
            .is_empty()
        );
    }
}
