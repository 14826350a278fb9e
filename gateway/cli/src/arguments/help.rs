//! Arranges `--help`: commands grouped by task, common aliases, and examples that survive pasting.

use std::io::Write;

use clap::Command;

const GROUPS: [(&str, &[&str]); 8] = [
    (
        "Server",
        &["server", "dev-cluster", "config", "credentials", "key"],
    ),
    (
        "Object",
        &["ls", "cp", "put", "get", "delete", "stat", "share"],
    ),
    ("Key-value", &["range", "watch", "txn", "batch"]),
    (
        "Bucket",
        &["bucket", "quota", "usage", "target", "site", "replication"],
    ),
    (
        "Access",
        &[
            "whoami",
            "login",
            "user",
            "group",
            "policy",
            "access-key",
            "tenant",
            "idp",
            "session",
            "audit",
            "apply",
        ],
    ),
    (
        "Migration and backup",
        &["import", "export", "backup", "restore"],
    ),
    (
        "Operations",
        &[
            "status",
            "health",
            "doctor",
            "explain",
            "cluster",
            "drive",
            "erasure",
            "rebalance",
            "clock",
            "verify",
            "repair",
            "compact",
            "recover",
        ],
    ),
    (
        "Client setup",
        &[
            "profile",
            "env",
            "client-config",
            "completion",
            "man",
            "version",
        ],
    ),
];

/// Stands for a space in an example while clap wraps the text.
const NO_BREAK: &str = "\u{e000}";

/// Lists the commands in groups. The server's flags keep working, but only `minikv server` shows them.
pub(crate) fn grouped(root: Command) -> Command {
    let mut listing = String::new();
    for (title, names) in GROUPS {
        listing.push_str(&format!("{title} commands:\n"));
        for command in names.iter().filter_map(|name| root.find_subcommand(name)) {
            listing.push_str(&format!(
                "  {:<13}  {}\n",
                command.get_name(),
                command.get_about().unwrap_or_default()
            ));
        }
        listing.push('\n');
    }
    root.help_template(format!("{{about}}\n\nUsage: minikv [COMMAND] [OPTIONS]\n\n{listing}Options:\n{{options}}{{after-help}}"))
        .mut_args(|arg| if arg.is_global_set() { arg } else { arg.hide(true) })
}

/// Accepts `ls` and `list`, and `rm` and `delete`, wherever one of them exists.
pub(crate) fn with_aliases(parent: Command) -> Command {
    let has_delete = parent.find_subcommand("delete").is_some();
    parent.mut_subcommands(|command| {
        let aliases: &[&str] = match command.get_name() {
            "ls" => &["list"],
            "list" => &["ls"],
            "delete" => &["rm"],
            "remove" | "unset" | "revoke" if !has_delete => &["rm", "delete"],
            _ => &[],
        };
        with_aliases(command).visible_aliases(aliases)
    })
}

/// Keeps clap from breaking the lines of examples, which are the indented ones. Use with `print`.
pub(crate) fn with_unbroken_examples(command: Command) -> Command {
    let command = command.mut_subcommands(with_unbroken_examples);
    let Some(help) = command.get_after_help().map(ToString::to_string) else {
        return command;
    };
    let lines = help.split_inclusive('\n').map(|line| {
        if line.starts_with("  ") {
            line.replace(' ', NO_BREAK)
        } else {
            line.to_owned()
        }
    });
    command.after_help(lines.collect::<String>())
}

/// The text that `print` prints, without colors.
pub fn text(message: &clap::Error) -> String {
    message.to_string().replace(NO_BREAK, " ")
}

/// Prints help, the version or a usage error.
pub fn print(message: &clap::Error) -> std::io::Result<()> {
    if !message.to_string().contains(NO_BREAK) {
        return message.print();
    }
    let text = text(message);
    if message.use_stderr() {
        std::io::stderr().write_all(text.as_bytes())
    } else {
        std::io::stdout().write_all(text.as_bytes())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn every_command_is_in_one_group() {
        let root = crate::command();
        let mut commands: Vec<&str> = root.get_subcommands().map(Command::get_name).collect();
        let mut grouped = GROUPS.map(|(_, names)| names).concat();
        commands.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(commands, grouped);
    }

    #[test]
    fn examples_can_be_pasted_from_a_narrow_terminal() {
        let (mut pending, mut script) = (vec![crate::command()], String::new());
        while let Some(command) = pending.pop() {
            pending.extend(command.get_subcommands().cloned());
            let source = command.get_after_help().unwrap_or_default().to_string();
            let shown = with_unbroken_examples(command)
                .term_width(40)
                .render_help()
                .to_string()
                .replace(NO_BREAK, " ");
            assert!(
                !shown.contains("<VALUE>"),
                "a setting has no value name: {shown}"
            );
            for line in source.lines().filter(|line| line.starts_with("  ")) {
                assert!(shown.lines().any(|whole| whole == line), "{line}");
                // By default, an interactive zsh does not recognize comments.
                let forbidden: &[&str] = if line.starts_with("  #") {
                    &["'", "\"", "`", ";", "(", "|", ">"]
                } else {
                    &["  ", " #"]
                };
                assert!(
                    !forbidden.iter().any(|part| line.trim().contains(part)),
                    "{line}"
                );
                script.extend([line, "\n"]);
            }
        }
        let checked = std::process::Command::new("bash")
            .args(["-n", "-c", &script])
            .output()
            .unwrap();
        assert!(
            script.len() > 1_000 && checked.status.success() && checked.stderr.is_empty(),
            "{checked:?}"
        );
    }
}
