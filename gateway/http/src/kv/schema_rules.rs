//! Constraints on key-value documents beyond their types. They are only for the OpenAPI
//! description; `minikv_http::kv` does the validation.

use serde_json::{Value, json};

/// `BUCKET/KEY`.
pub const KEY: &str = r"^[^/]+/[\s\S]+$";
pub const REVISION: &str = "^[0-9a-f]{16}$";
/// The pattern of a time to live. The server also accepts some longer values.
pub const TTL: &str = "^(never|[1-9][0-9]{0,11}ms|[1-9][0-9]{0,8}s|[1-9][0-9]{0,6}m|[1-9][0-9]{0,4}h|[1-9][0-9]{0,3}d)$";
/// No ASCII control characters except tabs, as in an HTTP header.
pub const CONTENT_TYPE: &str = r"^[^\x00-\x08\x0A-\x1F\x7F]*$";
pub const BASE64: &str =
    "^([A-Za-z0-9+/]{4})*([A-Za-z0-9+/][AQgw]==|[A-Za-z0-9+/]{2}[AEIMQUYcgkosw048]=)?$";

/// The `oneOf` alternatives that require exactly one of `fields`.
pub fn one_of(fields: &[&str]) -> Value {
    let alone = fields.iter().map(|field| json!({ "required": [field] }));
    alone.collect()
}

/// The valid field combinations of a write.
pub(crate) fn kinds_of_write() -> Value {
    json!([
        { "required": ["put"], "not": { "anyOf": one_of(&["delete", "renew"]) }, "oneOf": one_of(&["value", "value64"]) },
        { "required": ["delete"], "maxProperties": 1 },
        { "required": ["renew", "ttl"], "maxProperties": 2 },
    ])
}
