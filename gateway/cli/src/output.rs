//! Prints results to standard output, as text or JSON. Everything else goes to standard error.

use std::io::{IsTerminal, Write};

use indicatif::{ProgressBar, ProgressStyle};

use super::exit::{Exit, Failure};

#[derive(Clone, Copy, Debug)]
pub struct Output {
    pub json: bool,
}

impl Output {
    /// Prints `text` for people, or `json` on a single line for programs.
    pub fn answer(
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

    /// Prints a non-fatal failure to standard error.
    pub fn warn(&self, failure: &Failure) {
        if self.json {
            eprintln!("{}", failure.json());
        } else {
            eprint!("{}", failure.text());
        }
    }

    /// Points out a likely mistake on standard error, and suggests the command to run instead.
    pub fn hint(&self, what: &str, instead: &str) {
        if self.json {
            let hint = serde_json::json!({ "hint": { "message": what, "instead": instead } });
            eprintln!("{hint}");
        } else {
            eprintln!("note: {what}\n  instead: {instead}");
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

/// Escapes control characters, which names may contain, so that they do not affect the terminal.
pub fn visible(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for c in text.chars() {
        match c.is_control() {
            true => shown.extend(c.escape_default()),
            false => shown.push(c),
        }
    }
    shown
}

/// Prints to standard output. Ends the command quietly if the reader has closed the pipe
/// (`| head`).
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
