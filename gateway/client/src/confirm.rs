//! Reads answers to prompts, such as the yes-or-no prompt of commands that have a `--yes` flag.

use std::io::{self, BufRead, IsTerminal, Read, Write};

use super::exit::Failure;
use super::output::Output;

const MAX_LINE_KIB: u64 = 64;

/// The next line of standard input, with its line ending. Empty at the end of the input.
pub fn read_line() -> io::Result<String> {
    let (limit, mut line) = (MAX_LINE_KIB << 10, Vec::new());
    let mut input = io::stdin().lock().take(limit + 1);
    if input.read_until(b'\n', &mut line)? as u64 > limit {
        let what = format!("the line exceeds the limit of {MAX_LINE_KIB} KiB");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, what));
    }
    String::from_utf8(line).map_err(io::Error::other)
}

/// Shows `plan` and asks whether to continue. Without a terminal, or with `--json`, the answer is no.
pub fn agrees(output: Output, plan: &str) -> Result<bool, Failure> {
    if output.json || !std::io::stdin().is_terminal() || !std::io::stderr().is_terminal() {
        return Ok(false);
    }
    let failed = |cause| Failure::io("cannot prompt for confirmation", &cause);
    let mut prompt = std::io::stderr().lock();
    write!(prompt, "{plan}Continue? [y/N] ").map_err(failed)?;
    prompt.flush().map_err(failed)?;
    let reply = read_line().map_err(failed)?;
    Ok(["y", "yes"].contains(&reply.trim().to_lowercase().as_str()))
}
