//! Converts keys and watch events to protobuf messages.
//!
//! Rust requires these conversions to be in the crate that defines one of the two types.

use minikv_model::object::etag::hex;
use minikv_proto::kv::event::Kind;
use minikv_proto::kv::{self as wire, WatchResponse};

use super::{Event, EventKind, Events, KvItem};

impl From<KvItem> for wire::Item {
    fn from(item: KvItem) -> wire::Item {
        // Like `to_string`, whose formatting and reallocations were a tenth of a long read.
        wire::Item {
            key: [&*item.name.bucket, "/", &*item.name.key].concat(),
            revision: hex(&item.revision.0.to_be_bytes()),
            size: item.size,
            value: item.value,
        }
    }
}

impl From<Events> for WatchResponse {
    fn from(next: Events) -> WatchResponse {
        WatchResponse {
            events: next.events.into_iter().map(wire::Event::from).collect(),
            token: next.token,
            whole: next.is_whole,
        }
    }
}

impl From<Event> for wire::Event {
    fn from(event: Event) -> wire::Event {
        let kind = match event.kind {
            EventKind::Put => Kind::Put,
            EventKind::Delete => Kind::Delete,
            EventKind::Expire => Kind::Expire,
        };
        wire::Event {
            kind: kind.into(),
            key: event.name.to_string(),
            revision: event.revision.to_string(),
            previous: event
                .previous
                .map_or_else(String::new, |revision| revision.to_string()),
            token: event.token,
        }
    }
}
