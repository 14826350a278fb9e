//! The history of client calls and their responses.
//!
//! Always true: a call is recorded before it is sent. A call without a response stays open.

use std::sync::Arc;

use parking_lot::Mutex;

use super::trace::{now, seconds};

/// Identifies what was written. Every write has a unique value.
pub type Value = u64;

/// A condition of a write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WriteCondition {
    Always,
    /// `If-None-Match: *`
    IfAbsent,
    /// `If-Match`
    IfMatches(Value),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ObjectCallRequest {
    Put(Value, WriteCondition),
    Delete,
    /// A GET, or the key's entry in a listing.
    Read,
}

/// The response to a call.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ObjectCallResponse {
    /// No response, or "outcome unknown". The call may take effect at any later time, or never.
    Nothing,
    Done,
    /// The condition did not hold.
    Refused,
    Found(Option<Value>),
}

/// One call.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ObjectCall {
    pub client: u64,
    pub key: u64,
    pub what: ObjectCallRequest,
    pub called: u64,
    /// `NEVER`: the outcome is unknown.
    pub returned: u64,
    pub told: ObjectCallResponse,
}

pub const NEVER: u64 = u64::MAX;

impl std::fmt::Display for ObjectCall {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let until = match self.returned {
            NEVER => "?".to_owned(),
            at => seconds(at),
        };
        let (client, key, from) = (self.client, self.key, seconds(self.called));
        write!(
            f,
            "{from:>11} to {until:>11}  client {client}, key {key}: {:?} -> {:?}",
            self.what, self.told
        )
    }
}

/// All calls of a simulation.
#[derive(Clone, Default)]
pub struct History {
    calls: Arc<Mutex<Vec<Option<ObjectCall>>>>,
}

/// An open call.
#[derive(Clone, Copy)]
pub struct OpenCall(usize);

impl History {
    pub fn begin(&self, client: u64, key: u64, what: ObjectCallRequest) -> OpenCall {
        let mut calls = self.calls.lock();
        calls.push(Some(ObjectCall {
            client,
            key,
            what,
            called: now(),
            returned: NEVER,
            told: ObjectCallResponse::Nothing,
        }));
        OpenCall(calls.len() - 1)
    }

    /// Records a call that began at `called` and has just returned.
    pub fn told(
        &self,
        client: u64,
        key: u64,
        what: ObjectCallRequest,
        called: u64,
        told: ObjectCallResponse,
    ) {
        self.calls.lock().push(Some(ObjectCall {
            client,
            key,
            what,
            called,
            returned: now(),
            told,
        }));
    }

    pub fn end(&self, open: OpenCall, told: ObjectCallResponse) {
        if let Some(call) = &mut self.calls.lock()[open.0] {
            call.told = told;
            if told != ObjectCallResponse::Nothing {
                call.returned = now();
            }
        }
    }

    /// Removes a call that definitely had no effect.
    pub fn never_happened(&self, open: OpenCall) {
        self.calls.lock()[open.0] = None;
    }

    /// The calls on one key, sorted by time. Reads without a response are omitted.
    pub fn of_key(&self, key: u64) -> Vec<ObjectCall> {
        let calls = self.calls.lock();
        let mut of_key: Vec<ObjectCall> = calls
            .iter()
            .flatten()
            .filter(|call| call.key == key)
            .filter(|call| {
                (call.what, call.told) != (ObjectCallRequest::Read, ObjectCallResponse::Nothing)
            })
            .copied()
            .collect();
        of_key.sort_by_key(|call| call.called);
        of_key
    }

    /// The number of calls, and of those with an unknown outcome.
    pub fn count(&self) -> (usize, usize) {
        let calls = self.calls.lock();
        let all = calls.iter().flatten();
        let open = all
            .clone()
            .filter(|call| call.told == ObjectCallResponse::Nothing);
        (all.clone().count(), open.count())
    }
}
