//! The yes-or-no prompt of commands that have a `--yes` flag.

use std::io::{IsTerminal, Write};

use super::exit::Failure;
use super::output::Output;

/// Shows `plan` and asks whether to continue. Without a terminal, or with `--json`, the answer is no.
pub fn agrees(output: Output, plan: &str) -> Result<bool, Failure> {
    if output.json || !std::io::stdin().is_terminal() || !std::io::stderr().is_terminal() {
        return Ok(false);
    }
    let failed = |cause| Failure::io("cannot prompt for confirmation", &cause);
    let mut prompt = std::io::stderr().lock();
    write!(prompt, "{plan}Continue? [y/N] ").map_err(failed)?;
    prompt.flush().map_err(failed)?;
    let mut reply = String::new();
    std::io::stdin().read_line(&mut reply).map_err(failed)?;
    Ok(["y", "yes"].contains(&reply.trim().to_lowercase().as_str()))
}
