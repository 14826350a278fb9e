//! In every prefix of the history, the acknowledged writes fit the limit. A write is rejected only
//! if there was a moment when it did not fit.
//!
//! Always true: a call takes effect at one moment between its start and its end. An object is
//! therefore definitely stored from the return of its PUT until its DELETE is called, and may use
//! quota from the call of its PUT until its DELETE returns.
//!
//! Elsewhere: the clients (`cluster::limits`).

use minikv_cluster::kv::{Limit, QuotaAmount};

use crate::cluster::history::NEVER;
use crate::cluster::limits::{LimitCall, LimitOwner, LimitRequest, LimitResponse};

const ACCOUNTS: [LimitOwner; 2] = [LimitOwner::Bucket, LimitOwner::Tenant];

/// The facts about an object that follow from its calls.
#[derive(Clone, Copy)]
struct Object {
    put: LimitCall,
    size: u64,
    /// The half-open interval in which it definitely exists.
    there: (u64, u64),
    /// The interval in which it may have used quota.
    perhaps: (u64, u64),
}

/// A limit, and when it may have been in force.
#[derive(Clone, Copy, Debug)]
struct Limited {
    limit: Limit,
    from: u64,
    until: u64,
}

/// An object larger than `inline_bytes` is written under a stage.
pub fn check(calls: &[LimitCall], inline_bytes: u64) -> Vec<String> {
    let objects = objects(calls, inline_bytes);
    let limits = ACCOUNTS.map(|whose| limits(calls, whose));
    let mut broken = Vec::new();
    for object in &objects {
        let why = match object.put.told {
            LimitResponse::Done => over(&objects, &limits, object.put.returned),
            LimitResponse::Full => refused_for_nothing(&objects, &limits, object),
            LimitResponse::Nothing | LimitResponse::NotDone => None,
        };
        broken.extend(why.map(|why| format!("{why}\n    {}", object.put)));
    }
    broken
}

fn objects(calls: &[LimitCall], inline_bytes: u64) -> Vec<Object> {
    let puts = calls.iter().filter_map(|call| match call.asked {
        LimitRequest::Put(value, size) => Some((value, size, *call)),
        _ => None,
    });
    let object = |(value, size, put): (u64, u64, LimitCall)| {
        let deletes = calls
            .iter()
            .filter(|call| call.asked == LimitRequest::Delete(value));
        let called = deletes.clone().map(|delete| delete.called).min();
        let done = deletes.filter(|delete| delete.told == LimitResponse::Done);
        let deleted = done.map(|delete| delete.returned).min();
        let there = match put.told {
            LimitResponse::Done => (put.returned, called.unwrap_or(NEVER)),
            _ => (NEVER, 0),
        };
        let gone = match put.told {
            LimitResponse::Done => deleted.unwrap_or(NEVER),
            LimitResponse::Full => put.returned,
            // Its stage reserves quota until it is abandoned.
            LimitResponse::NotDone if size > inline_bytes => NEVER,
            LimitResponse::NotDone => put.returned,
            // It may be written after it was deleted.
            LimitResponse::Nothing => NEVER,
        };
        Object {
            put,
            size,
            there,
            perhaps: (put.called, gone),
        }
    };
    puts.map(object).collect()
}

/// There is only one operator, so a limit is superseded at the latest when the next change
/// completes.
fn limits(calls: &[LimitCall], whose: LimitOwner) -> Vec<Limited> {
    let mut found = vec![Limited {
        limit: Limit::NONE,
        from: 0,
        until: NEVER,
    }];
    for call in calls {
        let LimitRequest::SetLimit(of, limit) = call.asked else {
            continue;
        };
        if of != whose {
            continue;
        }
        if call.told == LimitResponse::Done {
            let before = found.iter_mut();
            before.for_each(|limited| limited.until = limited.until.min(call.returned));
        }
        found.push(Limited {
            limit,
            from: call.called,
            until: NEVER,
        });
    }
    found
}

fn sum<'a>(objects: impl Iterator<Item = &'a Object>) -> QuotaAmount {
    objects.fold(QuotaAmount::default(), |sum, object| QuotaAmount {
        bytes: sum.bytes + object.size,
        objects: sum.objects + 1,
    })
}

fn fits(used: QuotaAmount, limit: Limit) -> bool {
    limit.bytes.is_none_or(|limit| used.bytes <= limit)
        && limit.objects.is_none_or(|limit| used.objects <= limit)
}

/// All objects that are definitely stored at `now` existed when the last of them was written. A
/// limit in force at that time must allow them.
fn over(objects: &[Object], limits: &[Vec<Limited>; 2], now: u64) -> Option<String> {
    let there = objects
        .iter()
        .filter(|object| object.there.0 <= now && now < object.there.1);
    let written = there.clone().map(|object| object.put.called).max()?;
    let used = sum(there);
    for (whose, limits) in ACCOUNTS.iter().zip(limits) {
        let in_force = limits
            .iter()
            .filter(|limited| limited.from <= now && written <= limited.until);
        if !in_force.clone().any(|limited| fits(used, limited.limit)) {
            let allowed: Vec<Limit> = in_force.map(|limited| limited.limit).collect();
            return Some(format!(
                "limit of the {whose:?}: {used:?} were stored, and {allowed:?} allowed"
            ));
        }
    }
    None
}

/// Reports a rejected PUT that would have fit at every moment. It is enough to check the moments at
/// which an object or a limit starts to apply.
fn refused_for_nothing(
    objects: &[Object],
    limits: &[Vec<Limited>; 2],
    refused: &Object,
) -> Option<String> {
    let put = refused.put;
    let begun = objects.iter().map(|object| object.perhaps.0);
    let limited = limits.iter().flatten().map(|limited| limited.from);
    let moments = begun.chain(limited).chain([put.called]);
    let mut most = QuotaAmount::default();
    for now in moments.filter(|now| (put.called..=put.returned).contains(now)) {
        let there = objects.iter().filter(|object| {
            let (from, until) = object.perhaps;
            // An object deleted at this moment frees its quota for one that starts now.
            object.put != put && from <= now && now < until
        });
        let used = sum(there.chain([refused]));
        let mut in_force = limits.iter().flatten();
        if in_force
            .any(|limited| limited.from <= now && now < limited.until && !fits(used, limited.limit))
        {
            return None;
        }
        most.bytes = most.bytes.max(used.bytes);
        most.objects = most.objects.max(used.objects);
    }
    Some(format!(
        "rejected, although usage including it never exceeded {most:?}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call(asked: LimitRequest, called: u64, returned: u64, told: LimitResponse) -> LimitCall {
        LimitCall {
            asked,
            called,
            returned,
            told,
        }
    }

    fn limit(bytes: u64, called: u64, returned: u64) -> LimitCall {
        let limit = Limit {
            bytes: Some(bytes),
            objects: None,
        };
        let told = match returned {
            NEVER => LimitResponse::Nothing,
            _ => LimitResponse::Done,
        };
        call(
            LimitRequest::SetLimit(LimitOwner::Bucket, limit),
            called,
            returned,
            told,
        )
    }

    /// A six-byte object is stored and later deleted, and another object is written between times
    /// 10 and 20.
    fn history(second: u64, deleted: u64, told: LimitResponse) -> Vec<LimitCall> {
        vec![
            limit(10, 1, 2),
            call(LimitRequest::Put(1, 6), 3, 4, LimitResponse::Done),
            call(
                LimitRequest::Delete(1),
                deleted,
                deleted + 1,
                LimitResponse::Done,
            ),
            call(LimitRequest::Put(2, second), 10, 20, told),
        ]
    }

    fn is_sound(calls: &[LimitCall]) -> bool {
        check(calls, 8 << 10).is_empty()
    }

    /// Found by seed 301190, which has a low inline limit.
    #[test]
    fn failed_write_reserves_quota_only_if_it_had_a_stage() {
        let calls = [
            limit(10, 1, 2),
            call(LimitRequest::Put(1, 6), 3, 4, LimitResponse::NotDone),
            call(LimitRequest::Put(2, 5), 5, 6, LimitResponse::Full),
        ];
        assert!(check(&calls, 5).is_empty());
        assert_eq!(check(&calls, 6).len(), 1);
    }

    /// Any order of overlapping calls that explains the responses is accepted.
    #[test]
    fn one_byte_over_a_limit_is_detected() {
        assert!(is_sound(&history(4, 30, LimitResponse::Done)));
        assert!(!is_sound(&history(5, 30, LimitResponse::Done)));
        assert!(
            is_sound(&history(5, 15, LimitResponse::Done)),
            "deleted meanwhile"
        );
        let mut raised = history(5, 30, LimitResponse::Done);
        raised.push(limit(11, 12, NEVER));
        assert!(is_sound(&raised), "perhaps the limit was higher");
    }

    #[test]
    fn concurrent_writes_cannot_both_take_the_last_capacity() {
        let mut both = vec![
            limit(10, 1, 2),
            call(LimitRequest::Put(1, 6), 3, 9, LimitResponse::Done),
            call(LimitRequest::Put(2, 6), 4, 8, LimitResponse::Done),
        ];
        assert!(!is_sound(&both));
        both[2].told = LimitResponse::Full;
        assert!(is_sound(&both));
    }

    #[test]
    fn rejection_requires_a_moment_without_capacity() {
        assert!(is_sound(&history(5, 30, LimitResponse::Full)));
        assert!(!is_sound(&history(4, 30, LimitResponse::Full)));
        assert!(
            !is_sound(&history(10, 5, LimitResponse::Full)),
            "deleted before"
        );
        // The first object was deleted before the later one was written.
        let mut moved = history(5, 12, LimitResponse::Full);
        moved.push(call(LimitRequest::Put(3, 5), 14, 16, LimitResponse::Done));
        assert!(is_sound(&moved));
        moved[1].asked = LimitRequest::Put(1, 5);
        assert!(!is_sound(&moved));
        // A client writes the next object as soon as the last one is deleted.
        moved[4].called = moved[2].returned;
        assert!(!is_sound(&moved));
    }
}
