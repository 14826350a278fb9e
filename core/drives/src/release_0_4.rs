//! Functions of the Rust API of 0.4 that production code no longer calls.

use minikv_storage::engine::{EngineError, View};

use crate::plan::garbage;
use crate::plan::tasks::{self, PackTasks, TaskInputs};

/// What a group's packs need, if there is no limit on rewrites.
pub fn plan(view: &dyn View, inputs: &TaskInputs) -> Result<PackTasks, EngineError> {
    let threshold = garbage::optional_threshold(inputs.topology);
    Ok(tasks::scan(view, inputs, threshold)?.tasks)
}
