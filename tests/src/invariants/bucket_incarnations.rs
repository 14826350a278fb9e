//! A bucket name refers to at most one bucket at a time. Each bucket starts empty, is deleted only
//! while it has no objects (regardless of open uploads), and shows nothing from an earlier bucket
//! of the same name.
//!
//! Always true:
//! * an acknowledged write is in the bucket that its client looked up, not in a later one of the
//!   same name;
//! * a "not empty" response was correct at some moment during the call.
//!
//! Elsewhere: the search for an order (`order`), the clients (`cluster::buckets`).

use super::order::{self, OrderSearchResult, SequentialSpec};
use crate::cluster::buckets::{BucketCall, BucketRequest, BucketResponse, Incarnation, KEYS};
use crate::cluster::history::NEVER;

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Bucket {
    incarnation: Incarnation,
    /// The last change of its settings.
    change: u64,
    objects: [Option<u64>; KEYS as usize],
}

struct OneName;

impl SequentialSpec for OneName {
    type State = Option<Bucket>;
    type Call = BucketCall;

    fn called(call: &BucketCall) -> u64 {
        call.called
    }

    fn returned(call: &BucketCall) -> u64 {
        call.returned
    }

    fn only_looks(call: &BucketCall) -> bool {
        !matches!(call.told, BucketResponse::Nothing | BucketResponse::Done)
    }

    fn step(&self, state: &Option<Bucket>, call: &BucketCall) -> Option<Option<Bucket>> {
        let known = call.told != BucketResponse::Nothing;
        let same_incarnation = |bucket: &&mut Bucket| {
            call.incarnation
                .is_none_or(|incarnation| incarnation == bucket.incarnation)
        };
        let mut after = state.clone();
        match (call.asked, call.told) {
            (_, BucketResponse::NoBucket) => return state.is_none().then_some(after),
            (BucketRequest::Create, BucketResponse::Exists(incarnation)) => {
                let there = state
                    .as_ref()
                    .is_some_and(|bucket| bucket.incarnation == incarnation);
                return there.then_some(after);
            }
            (BucketRequest::Create, _) if after.is_none() => {
                after = Some(Bucket {
                    incarnation: call.mark,
                    change: 0,
                    objects: [None; KEYS as usize],
                });
                return Some(after);
            }
            (BucketRequest::Drop, told) => {
                let is_empty = state
                    .as_ref()
                    .map(|bucket| bucket.objects.iter().all(Option::is_none));
                return match (told, is_empty) {
                    (BucketResponse::NotEmpty, Some(false)) => Some(after),
                    (BucketResponse::Done | BucketResponse::Nothing, Some(true)) => Some(None),
                    _ => None,
                };
            }
            (BucketRequest::Find, BucketResponse::Facts(incarnation, change)) => {
                let is_so =
                    |bucket: &Bucket| (bucket.incarnation, bucket.change) == (incarnation, change);
                return state.as_ref().is_some_and(is_so).then_some(after);
            }
            _ => {}
        }
        let Some(bucket) = after.as_mut().filter(same_incarnation) else {
            // A call of unknown outcome may have found no such bucket.
            return (!known).then(|| state.clone());
        };
        match (call.asked, call.told) {
            (BucketRequest::Change, BucketResponse::Done | BucketResponse::Nothing) => {
                bucket.change = call.mark
            }
            (BucketRequest::Put(key), BucketResponse::Done | BucketResponse::Nothing) => {
                bucket.objects[key as usize] = Some(call.mark);
            }
            (BucketRequest::Delete(key), BucketResponse::Done | BucketResponse::Nothing) => {
                bucket.objects[key as usize] = None
            }
            (BucketRequest::Read(key), BucketResponse::Found(found))
                if bucket.objects[key as usize] == found => {}
            _ => return None,
        }
        Some(after)
    }
}

/// `calls` are those for one name that initially had no bucket, sorted by start time.
pub fn check(calls: &[BucketCall]) -> OrderSearchResult {
    let says_something = |call: &&BucketCall| {
        let looks = matches!(call.asked, BucketRequest::Read(_) | BucketRequest::Find);
        !(looks && call.returned == NEVER)
    };
    let calls: Vec<BucketCall> = calls.iter().filter(says_something).copied().collect();
    order::search(&OneName, None, &calls)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call(
        asked: BucketRequest,
        mark: u64,
        incarnation: Option<Incarnation>,
        told: BucketResponse,
        called: u64,
    ) -> BucketCall {
        let returned = match told {
            BucketResponse::Nothing => NEVER,
            _ => called + 5,
        };
        BucketCall {
            client: 1,
            name: 0,
            asked,
            mark,
            incarnation,
            called,
            returned,
            told,
        }
    }

    fn create(mark: u64, called: u64) -> BucketCall {
        call(
            BucketRequest::Create,
            mark,
            None,
            BucketResponse::Done,
            called,
        )
    }

    fn drop(told: BucketResponse, called: u64) -> BucketCall {
        call(BucketRequest::Drop, 0, None, told, called)
    }

    fn put(mark: u64, incarnation: Incarnation, called: u64) -> BucketCall {
        call(
            BucketRequest::Put(0),
            mark,
            Some(incarnation),
            BucketResponse::Done,
            called,
        )
    }

    fn read(incarnation: Incarnation, found: Option<u64>, called: u64) -> BucketCall {
        call(
            BucketRequest::Read(0),
            0,
            Some(incarnation),
            BucketResponse::Found(found),
            called,
        )
    }

    /// Deleting a bucket under an acknowledged object loses the object.
    #[test]
    fn deleting_a_nonempty_bucket_is_detected() {
        let calls = [create(1, 10), put(2, 1, 20), drop(BucketResponse::Done, 30)];
        assert_eq!(check(&calls), OrderSearchResult::NoOrder);
        let calls = [
            create(1, 10),
            put(2, 1, 20),
            drop(BucketResponse::NotEmpty, 30),
        ];
        assert_eq!(check(&calls), OrderSearchResult::Order);
        let calls = [create(1, 10), drop(BucketResponse::NotEmpty, 30)];
        assert_eq!(check(&calls), OrderSearchResult::NoOrder);
    }

    /// A new bucket of the same name starts empty, and the older one's contents do not reappear.
    #[test]
    fn old_contents_in_a_recreated_bucket_are_detected() {
        let gone = call(
            BucketRequest::Delete(0),
            0,
            Some(1),
            BucketResponse::Done,
            30,
        );
        let begun = [
            create(1, 10),
            put(2, 1, 20),
            gone,
            drop(BucketResponse::Done, 40),
            create(3, 50),
        ];
        let with = |last: BucketCall| [&begun[..], &[last]].concat();
        assert_eq!(check(&with(read(3, None, 60))), OrderSearchResult::Order);
        assert_eq!(
            check(&with(read(3, Some(2), 60))),
            OrderSearchResult::NoOrder
        );
        let late = put(4, 1, 60);
        assert_eq!(
            check(&with(late)),
            OrderSearchResult::NoOrder,
            "into the older one"
        );
    }

    /// A deletion without a response takes effect at most once.
    #[test]
    fn missing_bucket_requires_a_deletion() {
        let none = call(BucketRequest::Find, 0, None, BucketResponse::NoBucket, 40);
        assert_eq!(check(&[create(1, 10), none]), OrderSearchResult::NoOrder);
        let unknown = drop(BucketResponse::Nothing, 20);
        assert_eq!(
            check(&[create(1, 10), unknown, none]),
            OrderSearchResult::Order
        );
    }
}
