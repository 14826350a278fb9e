//! Prints results to standard output, as text or JSON. Everything else goes to standard error.
//!
//! Always true: a closed pipe (`| head`) ends only a listing. Other commands finish their work, and
//! exit with its result.

use std::fmt::Display;
use std::io::{IsTerminal, Write};

use indicatif::{ProgressBar, ProgressStyle};

use super::exit::{Exit, Failure};

#[derive(Clone, Copy, Debug)]
pub struct Output {
    pub json: bool,
}

impl Output {
    /// Prints `text` for people, or `json` on a single line for programs. The command continues if
    /// the reader has closed the pipe.
    pub fn answer(
        &self,
        text: impl FnOnce() -> String,
        json: impl FnOnce() -> serde_json::Value,
    ) -> Result<(), Failure> {
        match self.answer_or_stop(text, json) {
            Err(failure) if failure.exit == Exit::Ok => Ok(()),
            printed => printed,
        }
    }

    /// Like `answer`, for a listing: a closed pipe is a failure with `Exit::Ok`.
    pub fn answer_or_stop(
        &self,
        text: impl FnOnce() -> String,
        json: impl FnOnce() -> serde_json::Value,
    ) -> Result<(), Failure> {
        let line = if self.json {
            json().to_string()
        } else {
            text()
        };
        print(&line)
    }

    /// Prints a failure to standard error.
    pub fn warn(&self, failure: &Failure) {
        if self.json {
            note(failure.json());
        } else {
            note(failure.text().trim_end());
        }
    }

    /// Points out a likely mistake on standard error, and suggests the command to run instead.
    pub fn hint(&self, what: &str, instead: &str) {
        if self.json {
            let hint = serde_json::json!({ "hint": { "message": what, "instead": instead } });
            note(hint);
        } else {
            note(format!("note: {what}\n  instead: {instead}"));
        }
    }

    /// Points out a likely mistake on standard error. Under `--json`, it is a hint without a command.
    pub fn warning(&self, what: &str) {
        if self.json {
            note(serde_json::json!({ "hint": { "message": what, "instead": null } }));
        } else {
            note(format!("warning: {what}"));
        }
    }

    /// Shows the progress of work whose size is unknown, if standard error is a terminal.
    pub fn spinner(&self) -> ProgressBar {
        if self.json {
            ProgressBar::hidden()
        } else {
            ProgressBar::new_spinner()
        }
    }

    /// The bar is hidden when standard error is not a terminal.
    pub fn progress_bar(&self, bytes: u64) -> ProgressBar {
        if self.json || !std::io::stderr().is_terminal() {
            return ProgressBar::hidden();
        }
        let bar = ProgressBar::new(bytes);
        let words = "{bytes:>10} of {total_bytes} {wide_bar} {bytes_per_sec} {eta}";
        match ProgressStyle::with_template(words) {
            Ok(style) => bar.with_style(style),
            Err(_) => bar,
        }
    }
}

/// Prints a line to standard error.
pub fn note(line: impl Display) {
    prompt(&format!("{line}\n"));
}

/// Prints to standard error without ending the line.
pub fn prompt(text: &str) {
    // There is nowhere else to report a failure.
    let _ = std::io::stderr().write_all(text.as_bytes());
}

/// Escapes control characters and changes of text direction in a name, so that they do not affect the terminal.
pub fn visible(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for c in text.chars() {
        if c.is_control() || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}') {
            shown.extend(c.escape_default());
        } else {
            shown.push(c);
        }
    }
    shown
}

/// Formats names and values in two columns, and omits empty values.
pub fn fields<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    let pairs: Vec<_> = pairs
        .into_iter()
        .filter(|(_, value)| !value.is_empty())
        .collect();
    let width = pairs
        .iter()
        .map(|(name, _)| name.len())
        .max()
        .unwrap_or_default();
    pairs
        .iter()
        .map(|(name, value)| format!("{name:width$}  {}\n", visible(value)))
        .collect()
}

/// Prints to standard output. Ends the command quietly if the reader has closed the pipe
/// (`| head`), so no change or failure may follow it.
pub fn print(text: &str) -> Result<(), Failure> {
    let mut out = std::io::stdout().lock();
    let newline = if text.is_empty() || text.ends_with('\n') {
        ""
    } else {
        "\n"
    };
    match write!(out, "{text}{newline}").and_then(|()| out.flush()) {
        Ok(()) => Ok(()),
        Err(cause) if cause.kind() == std::io::ErrorKind::BrokenPipe => {
            Err(Failure::new(Exit::Ok, String::new()))
        }
        Err(cause) => Err(Failure::io("cannot write to standard output", &cause)),
    }
}

/// `2026-11-22T01:53:12.000Z` becomes `2026-11-22 01:53:12`.
pub fn to_the_second(stamp: &str) -> String {
    stamp
        .chars()
        .take(19)
        .map(|c| if c == 'T' { ' ' } else { c })
        .collect()
}
