//! The description of an error in a JSON response.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Why {
    /// Machine-readable error code.
    pub code: String,
    /// Human-readable description of what failed and what to do.
    pub message: String,
    /// Set if `message` ends with advice for the command line: a finer classification than `code`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// Set with `kind`: `message` without that advice.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    /// The command, header or parameter that fixes the problem.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fix: Option<String>,
    /// For a failed condition: the key's current revision, or null if the key does not exist.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<Option<String>>,
    /// For a failed condition of a write: that revision's value, if it is UTF-8, has at most 4 KiB,
    /// and the caller may read it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// Like `value`, in base64, if it is not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value64: Option<String>,
    /// The item in the document that caused the error, such as `if[0]`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub at: Option<String>,
}
