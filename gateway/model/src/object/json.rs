//! Encodes the JSON of stored rows and of messages.

use serde::Serialize;

/// For types whose `Serialize` is derived and whose maps have string or number keys. With another
/// type it may panic, so that no caller stores an empty or partial value.
pub fn encode(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("strings, numbers, lists and maps serialize to JSON")
}
