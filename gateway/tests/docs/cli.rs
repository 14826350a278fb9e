//! `docs/reference/cli-reference.md`: every command, by topic.

use clap::builder::PossibleValue;
use clap::{Arg, Command};

const HEAD: &str = "\
Running `minikv` without a command starts a server. `minikv COMMAND --help` describes a command, and `--json` prints results and
errors as JSON. `ls` and `list` are interchangeable, and so are `rm` and `delete`. Commands that accept `--tenant` default to your own tenant, unless they say otherwise.
With the root key, `--tenant` also selects [the tenant of a bucket](../guides/access.md#buckets-of-a-tenant).
";

/// The usual descriptions of `--tenant`, which [`HEAD`] gives once.
const TENANT: [&str; 2] = [
    "Tenant to operate on; defaults to your own",
    "Tenant that owns the bucket; requires the root key",
];

const TOPICS: [(&str, &[&str]); 18] = [
    ("Server", &["server", "config example", "config show"]),
    (
        "Objects",
        &[
            "put", "get", "cp", "stat", "share", "ls", "range", "delete", "txn", "batch", "watch",
        ],
    ),
    (
        "Buckets",
        &[
            "bucket ls",
            "bucket create",
            "bucket delete",
            "bucket compression",
            "bucket versioning",
            "bucket snapshot create",
            "bucket snapshot schedule",
            "bucket snapshot ls",
            "bucket snapshot delete",
            "bucket rewind",
            "bucket grant",
            "bucket revoke",
        ],
    ),
    (
        "Notifications",
        &["target add", "target ls", "target test", "target delete"],
    ),
    (
        "Replication",
        &[
            "site add",
            "site ls",
            "site test",
            "site delete",
            "replication add",
            "replication remove",
            "replication status",
            "replication resync",
            "replication dismiss",
        ],
    ),
    (
        "Quotas",
        &["usage", "quota set", "quota get", "quota ls", "quota unset"],
    ),
    (
        "Tenants and users",
        &[
            "tenant create",
            "tenant ls",
            "tenant suspend",
            "tenant resume",
            "tenant export",
            "tenant delete",
            "user create",
            "user ls",
            "user disable",
            "user enable",
            "user self-service",
            "user delete",
            "group create",
            "group ls",
            "group add",
            "group remove",
            "group disable",
            "group enable",
            "group delete",
            "access-key create",
            "access-key ls",
            "access-key rotate",
            "access-key disable",
            "access-key enable",
            "access-key delete",
            "access-key token",
            "policy put",
            "policy get",
            "policy ls",
            "policy explain",
            "policy allow",
            "policy attach",
            "policy detach",
            "policy delete",
        ],
    ),
    (
        "Single sign-on",
        &[
            "login",
            "idp add",
            "idp ls",
            "idp test",
            "idp delete",
            "session ls",
            "session revoke",
        ],
    ),
    ("Import and export", &["import", "export", "apply"]),
    ("Backups", &["backup", "restore"]),
    (
        "Health",
        &[
            "status",
            "health",
            "doctor",
            "clock status",
            "clock confirm",
        ],
    ),
    (
        "Audit trail",
        &["audit tail", "audit search", "audit verify", "explain"],
    ),
    (
        "Cluster",
        &[
            "dev-cluster",
            "cluster token",
            "cluster status",
            "cluster maintenance",
            "cluster drain",
            "cluster undrain",
            "cluster remove",
            "cluster check-removed",
            "cluster replicas",
            "cluster recover",
            "cluster upgrade",
            "rebalance",
        ],
    ),
    (
        "Drives and erasure coding",
        &[
            "drive ls",
            "drive add",
            "drive drain",
            "drive remove",
            "drive replace",
            "drive flush",
            "drive purge",
            "drive snapshot set",
            "drive snapshot restore",
            "erasure status",
            "erasure set",
        ],
    ),
    (
        "Client configuration",
        &[
            "whoami",
            "profile add",
            "profile ls",
            "profile delete",
            "version",
            "env",
            "client-config",
            "credentials show",
        ],
    ),
    (
        "Encryption keys",
        &[
            "key list",
            "key add",
            "key rotate",
            "key protect",
            "key unprotect",
        ],
    ),
    ("Maintenance", &["verify", "repair", "compact", "recover"]),
    ("Shells and man pages", &["completion", "man"]),
];

const SETTINGS: &str = "
Accepts `--config FILE` and a flag for each [setting](configuration.md) that has no dot in its name.
";

/// The flags of `minikv server` that the page of settings does not describe.
const NOT_SETTINGS: [&str; 3] = ["--certs-dir", "--accept-data-loss", "--quiet"];

const WHICH_SERVER: &str = "\
When you run a command in the directory where the server was started, it finds the server's address and credentials automatically.
Elsewhere, pass the server's data directory with `--data-dir`, name a saved server with `--profile`, or set the address and credentials with the first five options.";

/// The `--help` heading of the options shared by all commands that connect to a server.
const SHARED: &str = "Server";

pub fn page() -> String {
    let mut root = minikv_cli::command();
    root.build();
    let mut all = Vec::new();
    leaves(&root, "", &mut all);
    let sorted: Vec<&str> = TOPICS
        .iter()
        .flat_map(|(_, names)| *names)
        .copied()
        .collect();
    for (name, _) in &all {
        let times = sorted.iter().filter(|sorted| **sorted == name.as_str());
        assert_eq!(times.count(), 1, "`minikv {name}` belongs to one topic");
    }
    let mut page = format!(
        "# Commands\n\n{}\n\n{HEAD}\n{}",
        super::NOTE,
        exit_codes(&root)
    );
    let mut shared = Vec::new();
    let mut local = Vec::new();
    for (title, names) in TOPICS {
        page.push_str(&format!("\n## {title}\n"));
        for name in names {
            let (_, command) = all.iter().find(|(known, _)| known == name).unwrap();
            page.push_str(&section(name, command));
            let of_server = options(command, true);
            if of_server.is_empty() {
                local.push(format!("`{name}`"));
            } else {
                shared = of_server;
            }
        }
    }
    page.push_str(&format!(
        "\n## Connection options\n\n{WHICH_SERVER}\n\n{}\nThese options apply to all commands except {}.\n",
        table("Option", &shared),
        local.join(", ")
    ));
    page
}

fn leaves<'a>(command: &'a Command, path: &str, all: &mut Vec<(String, &'a Command)>) {
    for inner in command.get_subcommands().filter(|c| c.get_name() != "help") {
        let name = format!("{path}{}", inner.get_name());
        if inner.has_subcommands() {
            leaves(inner, &format!("{name} "), all);
        } else {
            all.push((name, inner));
        }
    }
}

/// Converts the exit code line of `minikv --help` into a table.
fn exit_codes(root: &Command) -> String {
    let help = root.get_after_help().unwrap().to_string();
    let codes = help.split("Exit codes: ").nth(1).unwrap();
    let codes = codes.trim_end().replace('\n', " ");
    let rows = codes.split(", ").map(|code| {
        let (number, meaning) = code.split_once(' ').unwrap();
        format!("| {number} | {meaning} |\n")
    });
    format!(
        "| Exit code | Meaning |\n|---|---|\n{}",
        rows.collect::<String>()
    )
}

fn section(name: &str, command: &Command) -> String {
    let about = command.get_about().unwrap().to_string();
    let end = if about.ends_with('…') { "" } else { "." };
    let mut text = format!("\n### minikv {name}\n\n{about}{end}\n");
    if name == "server" || name == "config show" {
        text.push_str(SETTINGS);
        if name == "server" {
            let mut own = options(command, false);
            own.retain(|(option, _)| NOT_SETTINGS.iter().any(|flag| option.contains(*flag)));
            text.push_str(&format!("\n{}", table("Option", &own)));
        }
    } else {
        let mut own = options(command, false);
        if let Some(row) = own
            .iter()
            .position(|(_, meaning)| TENANT.contains(&meaning.as_str()))
        {
            text.push_str(&format!("Accepts `{}`.\n", own.remove(row).0));
        }
        if !own.is_empty() {
            text.push_str(&format!("\n{}", table("Option", &own)));
        }
        for arg in command.get_positionals() {
            let choices = arg.get_possible_values();
            let row = |choice: &PossibleValue| {
                let help = choice.get_help().map(ToString::to_string);
                (choice.get_name().to_owned(), help.unwrap_or_default())
            };
            let choices: Vec<_> = choices.iter().map(row).collect();
            if !choices.is_empty() {
                text.push_str(&format!("\n{}", table(&arg.to_string(), &choices)));
            }
        }
    }
    let help = command.get_after_help().map(ToString::to_string);
    for part in help.unwrap_or_default().split("\n\n") {
        match part.strip_prefix("Examples:\n") {
            Some(examples) => {
                let lines: Vec<&str> = examples.lines().map(str::trim_start).collect();
                text.push_str(&format!("\n```sh\n{}\n```\n", lines.join("\n")));
            }
            None if part.is_empty() => {}
            None => text.push_str(&format!("\n{part}\n")),
        }
    }
    text
}

/// The name and description of each option: either the shared options or the command's own.
fn options(command: &Command, shared: bool) -> Vec<(String, String)> {
    let mut rows = Vec::new();
    for arg in command.get_arguments() {
        let is_shared = arg.get_help_heading() == Some(SHARED);
        let everywhere = ["help", "version", "json"].contains(&arg.get_id().as_str());
        if !everywhere && is_shared == shared {
            let short = arg.get_short().map_or(String::new(), |c| format!("-{c}, "));
            rows.push((format!("{short}{arg}"), meaning(arg)));
        }
    }
    rows
}

fn meaning(arg: &Arg) -> String {
    let mut text = arg.get_help().map(ToString::to_string).unwrap_or_default();
    if arg.get_action().takes_values() && !arg.is_positional() {
        let choices = arg.get_possible_values();
        let choices: Vec<&str> = choices.iter().map(|choice| choice.get_name()).collect();
        if !choices.is_empty() {
            text.push_str(&format!(" (one of: {})", choices.join(", ")));
        }
        if let [default] = arg.get_default_values() {
            text.push_str(&format!(" (default: {})", default.to_string_lossy()));
        }
    }
    // `[env: A, B]`
    match text.split_once(" [env: ") {
        Some((text, names)) => {
            let names = names.trim_end_matches(']').replace(", ", "`, `");
            format!("{text} (`{names}`)")
        }
        None => text,
    }
}

fn table(title: &str, rows: &[(String, String)]) -> String {
    let title = title.replace(['<', '>'], "");
    let mut text = format!("| {title} | Description |\n|---|---|\n");
    for (name, meaning) in rows {
        text.push_str(&format!("| `{name}` | {} |\n", meaning.replace('|', "\\|")));
    }
    text
}
