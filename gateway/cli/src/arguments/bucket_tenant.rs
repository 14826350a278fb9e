//! Gives `--tenant` to the commands that name a bucket.
//!
//! ```text
//!   minikv get backups/a.txt --tenant cora    runs as    minikv get cora:backups/a.txt
//! ```
//! Commands see only the rewritten name. The commands that they suggest therefore name the same
//! bucket, and an older server rejects the name instead of acting on another bucket.
//!
//! Elsewhere: how the server resolves such a name (`tenancy::tenant`).

use std::ffi::OsString;

use clap::error::ErrorKind;
use clap::{Arg, ArgMatches, Command};
use minikv_client::flag_values::{qualified, tenant_name};

use crate::buckets::bucket::bucket_name;
use minikv_client::connection::{split_bucket, strip_scheme};
use minikv_transfer::objects::copy::CopyLocation;

const FLAG: &str = "bucket_tenant";

/// How an argument names a bucket.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Syntax {
    /// `BUCKET`.
    Name,
    /// `BUCKET`. If it is omitted, all buckets of the tenant.
    Filter,
    /// `BUCKET` or `BUCKET/PREFIX`.
    Prefix,
    /// `BUCKET/KEY`, or a key in the default bucket.
    Object,
    /// A local path, or `s3://BUCKET/KEY`.
    CopySource,
    CopyDestination,
}

/// The command, the ID of its argument, and the argument's syntax.
const ARGUMENTS: &[(&str, &str, Syntax)] = &[
    ("put", "object", Syntax::Object),
    ("get", "object", Syntax::Object),
    ("stat", "object", Syntax::Object),
    ("share", "object", Syntax::Object),
    ("delete", "object", Syntax::Object),
    ("ls", "path", Syntax::Object),
    ("range", "prefix", Syntax::Object),
    ("watch", "prefix", Syntax::Object),
    ("cp", "source", Syntax::CopySource),
    ("cp", "destination", Syntax::CopyDestination),
    ("bucket create", "name", Syntax::Name),
    ("bucket delete", "name", Syntax::Name),
    ("bucket compression", "name", Syntax::Name),
    ("bucket versioning", "name", Syntax::Name),
    ("bucket snapshot create", "bucket", Syntax::Name),
    ("bucket snapshot schedule", "bucket", Syntax::Name),
    ("bucket snapshot ls", "bucket", Syntax::Name),
    ("bucket snapshot delete", "bucket", Syntax::Name),
    ("bucket rewind", "path", Syntax::Prefix),
    ("quota set", "bucket", Syntax::Name),
    ("quota get", "bucket", Syntax::Name),
    ("quota unset", "bucket", Syntax::Name),
    ("audit search", "bucket", Syntax::Filter),
    ("audit tail", "bucket", Syntax::Filter),
    ("replication add", "bucket", Syntax::Name),
    ("replication remove", "bucket", Syntax::Name),
    ("replication resync", "bucket", Syntax::Name),
    ("replication dismiss", "bucket", Syntax::Name),
    ("export", "from", Syntax::Prefix),
];

fn arguments_of(path: &str) -> impl Iterator<Item = (&'static str, Syntax)> {
    ARGUMENTS
        .iter()
        .filter(move |(command, ..)| *command == path)
        .map(|&(_, id, syntax)| (id, syntax))
}

/// Changes every command below `parent`. `change` also receives the words that select the command.
fn map_commands(parent: Command, path: &str, change: &dyn Fn(Command, &str) -> Command) -> Command {
    parent.mut_subcommands(|command| {
        let path = format!("{path} {}", command.get_name());
        let path = path.trim_start();
        change(map_commands(command, path, change), path)
    })
}

pub(crate) fn with_flag(root: Command) -> Command {
    map_commands(root, "", &|command, path| {
        let help = match arguments_of(path).next() {
            None => return command,
            Some((_, Syntax::Filter)) => "Filter by the tenant that owns the bucket",
            Some(_) => "Tenant that owns the bucket; requires the root key",
        };
        let flag = Arg::new(FLAG).long("tenant").value_name("NAME");
        command.arg(flag.value_parser(tenant_name).help(help))
    })
}

/// Parses a command line. If it has the flag, parses it again with the tenant in each bucket name.
pub fn parse(root: Command, words: Vec<OsString>) -> Result<ArgMatches, clap::Error> {
    // Copying the tree of commands is slow.
    let is_flag = |word: &OsString| word.as_encoded_bytes().starts_with(b"--tenant");
    if !words.iter().any(is_flag) {
        return root.try_get_matches_from(words);
    }
    let matches = root.clone().try_get_matches_from(&words)?;
    let (mut names, mut given) = (Vec::new(), &matches);
    while let Some((name, inner)) = given.subcommand() {
        names.push(name);
        given = inner;
    }
    let path = names.join(" ");
    let tenant = arguments_of(&path)
        .next()
        .and_then(|_| given.get_one::<String>(FLAG).cloned());
    let Some(tenant) = tenant else {
        return Ok(matches);
    };
    if !arguments_of(&path).any(|(id, syntax)| syntax == Syntax::Filter || given.contains_id(id)) {
        let message = "--tenant selects the owner of a bucket, but no bucket is named\n";
        return Err(clap::Error::raw(
            ErrorKind::MissingRequiredArgument,
            message,
        ));
    }
    let root = map_commands(root, "", &|command, path| {
        command.mut_args(|arg| {
            let found = arguments_of(path).find(|(id, _)| arg.get_id() == *id);
            match found {
                Some((_, syntax)) => with_tenant(arg, syntax, tenant.clone()),
                None => arg,
            }
        })
    });
    root.try_get_matches_from(words)
}

fn with_tenant(arg: Arg, syntax: Syntax, tenant: String) -> Arg {
    let rewrite = move |text: &str| -> Result<String, String> {
        match syntax {
            Syntax::Name | Syntax::Filter => qualified(&tenant, &bucket_name(text)?),
            Syntax::Object if split_bucket(text).is_none() => Err(format!(
                "with --tenant, start with a bucket and a slash: BUCKET/{text} or {text}/"
            )),
            Syntax::CopySource | Syntax::CopyDestination if strip_scheme(text).is_none() => {
                Ok(text.to_owned())
            }
            _ => {
                let path = strip_scheme(text).unwrap_or(text);
                let scheme = &text[..text.len() - path.len()];
                let (bucket, key) = path.split_at(path.find('/').unwrap_or(path.len()));
                Ok(format!("{scheme}{}{key}", qualified(&tenant, bucket)?))
            }
        }
    };
    let parse_location = match syntax {
        Syntax::CopySource => CopyLocation::parse,
        Syntax::CopyDestination => CopyLocation::parse_destination,
        Syntax::Filter => return arg.value_parser(rewrite).default_value("*"),
        Syntax::Name | Syntax::Prefix | Syntax::Object => return arg.value_parser(rewrite),
    };
    arg.value_parser(move |text: &str| -> Result<CopyLocation, String> {
        Ok(parse_location(&rewrite(text)?)?)
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::any::TypeId;

    use super::*;

    /// Commands whose arguments mention buckets, but select no existing bucket of this store.
    const EXEMPT: &[&str] = &["apply", "backup", "restore", "server", "config show"];

    /// All commands without subcommands, with the words that select them.
    fn leaves(parent: &Command, path: &str) -> Vec<(String, Command)> {
        let mut all = Vec::new();
        for command in parent.get_subcommands() {
            let path = format!("{path} {}", command.get_name()).trim().to_owned();
            if command.has_subcommands() {
                all.extend(leaves(command, &path));
            } else {
                all.push((path, command.clone()));
            }
        }
        all
    }

    #[test]
    fn every_command_that_names_a_bucket_accepts_a_tenant() {
        let mentions_bucket = |arg: &Arg| {
            let (id, values, help) = (arg.get_id(), arg.get_value_names(), arg.get_help());
            let text = format!("{id} {values:?} {help:?}").to_lowercase();
            arg.get_action().takes_values() && text.contains("bucket")
        };
        let (mut checked, mut missing) = (0, Vec::new());
        for (path, command) in leaves(&crate::command(), "") {
            if EXEMPT.contains(&path.as_str()) || !command.get_arguments().any(mentions_bucket) {
                continue;
            }
            checked += 1;
            if !command
                .get_arguments()
                .any(|arg| arg.get_long() == Some("tenant"))
            {
                missing.push(path);
            }
        }
        assert!(missing.is_empty(), "add {missing:?} to ARGUMENTS or EXEMPT");
        assert!(checked >= 30, "only {checked} commands were recognized");
    }

    #[test]
    fn every_listed_argument_exists_and_keeps_its_type() {
        let commands = leaves(&crate::command(), "");
        for &(path, id, syntax) in ARGUMENTS {
            let (_, command) = commands.iter().find(|(known, _)| known == path).unwrap();
            let arg = command.get_arguments().find(|arg| arg.get_id() == id);
            let arg = arg.unwrap_or_else(|| panic!("{path} has no argument {id}"));
            let expected = match syntax {
                Syntax::CopySource | Syntax::CopyDestination => TypeId::of::<CopyLocation>(),
                _ => TypeId::of::<String>(),
            };
            assert!(arg.get_value_parser().type_id() == expected, "{path} {id}");
        }
    }

    fn value(line: &str, id: &str) -> Result<String, String> {
        let words = std::iter::once("minikv").chain(line.split(' '));
        let matches = parse(crate::command(), words.map(OsString::from).collect());
        let matches = matches.map_err(|error| error.to_string())?;
        let mut given = &matches;
        while let Some((_, inner)) = given.subcommand() {
            given = inner;
        }
        Ok(given.get_one::<String>(id).unwrap().clone())
    }

    #[test]
    fn tenant_becomes_part_of_the_bucket_name() {
        for (line, id, expected) in [
            ("get logs/a:b", "object", "logs/a:b"),
            ("get logs/a:b --tenant cora", "object", "cora:logs/a:b"),
            ("rm --tenant=cora s3://logs/a", "object", "s3://cora:logs/a"),
            ("ls cora:logs/ --tenant cora", "path", "cora:logs/"),
            ("export logs out --tenant cora", "from", "cora:logs"),
            ("bucket rm s3://logs/ --tenant cora", "name", "cora:logs"),
            ("bucket rm cora/logs --tenant cora", "name", "cora/logs"),
            ("audit tail --tenant cora", "bucket", "cora:*"),
        ] {
            assert_eq!(value(line, id).as_deref(), Ok(expected), "{line}");
        }
        for (line, message) in [
            ("get key --tenant cora", "BUCKET/key"),
            ("get /key --tenant cora", "name is missing"),
            ("get logs/a --tenant cora/x", "a tenant name has"),
            ("bucket rm acme/logs --tenant cora", "the tenant acme"),
            ("ls --tenant cora", "no bucket is named"),
            ("quota get acme --tenant cora", "no bucket is named"),
        ] {
            let error = value(line, "").unwrap_err();
            assert!(error.contains(message), "{line}: {error}");
        }
    }
}
