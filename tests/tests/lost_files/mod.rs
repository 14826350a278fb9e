//! Files and directories that are removed, emptied or truncated. The outcome is complete data or an
//! explicit error, never silent loss, a wrong response or a hang. docs/reference/damage-by-file.md describes each
//! case.

#![allow(clippy::unwrap_used)]

mod cluster;
mod single_node;
