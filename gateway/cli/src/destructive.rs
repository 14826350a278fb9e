//! Commands that delete data or revoke access name their server before they act.
//!
//! Always true: the line goes to standard error and is omitted with `--json`, so it does not change
//! what scripts parse.

use clap::{ArgMatches, FromArgMatches};

use minikv_client::connection::ConnectionArgs;
use minikv_client::endpoint::Evidence;
use minikv_client::output::{Output, note};

/// The last word of such a command.
const VERBS: [&str; 13] = [
    "apply", "confirm", "delete", "detach", "disable", "drain", "purge", "recover", "remove",
    "replace", "revoke", "rewind", "suspend",
];
/// Commands that work on local files.
const LOCAL: [&str; 2] = ["profile", "recover"];

pub(crate) fn name_server(matches: &ArgMatches, output: Output) {
    if !output.json
        && let Some(server) = server_of(matches)
    {
        note(format!("server: {server}"));
    }
}

/// The addresses that the command may act on, if it is destructive.
fn server_of(matches: &ArgMatches) -> Option<String> {
    let (verb, flags) =
        std::iter::successors(matches.subcommand(), |(_, flags)| flags.subcommand()).last()?;
    if !VERBS.contains(&verb) || LOCAL.contains(&matches.subcommand_name()?) {
        return None;
    }
    // The command itself reports why there is no server.
    let server = ConnectionArgs::from_arg_matches(flags)
        .ok()?
        .connection()
        .ok()?;
    server.keys.as_ref()?;
    // A port that the user did not name is used only if it serves the same store as the other.
    let named: Vec<String> = [&server.s3, &server.http]
        .into_iter()
        .filter(|port| {
            port.doubt
                .as_ref()
                .is_none_or(|doubt| doubt.evidence == Evidence::NoConflict)
        })
        .map(ToString::to_string)
        .collect();
    Some(named.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_listed_command_has_the_flags_of_a_server() {
        let root = crate::command();
        let mut unused = VERBS.to_vec();
        for top in root.get_subcommands() {
            let commands = top.get_subcommands().chain([top]);
            for command in commands.filter(|command| VERBS.contains(&command.get_name())) {
                let has_flags = command
                    .get_arguments()
                    .any(|flag| flag.get_id() == "profile");
                assert_eq!(
                    has_flags,
                    !LOCAL.contains(&top.get_name()),
                    "{top} {command}"
                );
                unused.retain(|verb| *verb != command.get_name());
            }
        }
        assert_eq!(unused, [""; 0]);
    }
}
