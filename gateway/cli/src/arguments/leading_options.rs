//! Accepts `--json` and the options that select a server before the command, as in
//! `minikv --profile prod bucket ls`.
//!
//! They are not global options in clap, because commands that cannot honor them must reject them.

use std::ffi::OsString;

use clap::{Args, Command};

use minikv_client::connection::ConnectionArgs;

/// Moves such options behind the last word of the command. `words` starts with the program name.
pub(crate) fn move_behind_command(root: &Command, mut words: Vec<OsString>) -> Vec<OsString> {
    let connection = ConnectionArgs::augment_args(Command::new("connection"));
    // The options seen so far are `words[start..end]`.
    let (mut command, mut start, mut end) = (root, 1, 1);
    while let Some(word) = words.get(end) {
        let word = word.to_string_lossy().into_owned();
        // After an option of a command with its own arguments, a word may be a file name.
        let expects_command = start == 1 || command.get_arguments().next().is_none();
        if let Some(next) = command.find_subcommand(&word) {
            words[start..=end].rotate_right(1);
            (command, start, end) = (next, start + 1, end + 1);
        } else if expects_command && let Some(count) = option_length(&connection, &word) {
            end += count;
        } else {
            break;
        }
    }
    words
}

/// The first word after the program name and such options.
pub(crate) fn command_name(words: &[OsString]) -> Option<&str> {
    let connection = ConnectionArgs::augment_args(Command::new("connection"));
    let mut at = 1;
    loop {
        let word = words.get(at)?.to_str()?;
        match option_length(&connection, word) {
            Some(count) => at += count,
            None => return Some(word),
        }
    }
}

/// The number of words of the option that starts with `word`.
fn option_length(connection: &Command, word: &str) -> Option<usize> {
    let option = word.strip_prefix("--")?;
    let (name, count) = match option.split_once('=') {
        None if option == "json" => return Some(1),
        None => (option, 2),
        Some((name, _)) => (name, 1),
    };
    connection
        .get_arguments()
        .any(|arg| arg.get_long() == Some(name))
        .then_some(count)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Vec<OsString> {
        let all = std::iter::once("minikv").chain(line.split(' '));
        all.map(OsString::from).collect()
    }

    #[test]
    fn options_are_accepted_before_the_command() {
        let root = crate::command();
        for (given, meant) in [
            ("--profile ls rm -- -k", "rm --profile ls -- -k"),
            (
                "--json bucket --profile=p ls",
                "bucket ls --json --profile=p",
            ),
            ("--data-dir d server", "server --data-dir d"),
            ("--endpoint e backup dir", "backup --endpoint e dir"),
        ] {
            assert_eq!(move_behind_command(&root, words(given)), words(meant));
        }
        for same in ["--data-dir status", "--profile", "backup --profile p ls"] {
            assert_eq!(move_behind_command(&root, words(same)), words(same));
        }
    }
}
