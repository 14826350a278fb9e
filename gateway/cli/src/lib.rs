//! The command line: one folder per group of commands, and one file per command.
//!
//! Always true:
//! * `minikv` alone is `minikv server`;
//! * results go to standard output, errors to standard error; `--json` makes both machine-readable;
//! * exit codes are those of `Exit`;
//! * names of commands, flags, variables and JSON fields are a contract (test `names`).
//!
//! Elsewhere: the commands that move objects (`minikv-transfer`), and reaching the server (`minikv-client`).
#![deny(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "these macros panic on a closed pipe; use `output`"
)]

mod access;
mod arguments;
mod buckets;
mod destructive;
mod operations;
mod server;
mod setup;

use std::ffi::OsString;
use std::process::ExitCode;

use access::{access_key, apply, audit, group, idp, login, policy, session, tenant, user, whoami};
use arguments::{argument_errors, bucket_tenant, help, leading_options, path_flags};
use buckets::{bucket, notify_target, quota, replication, site, usage};
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use minikv_client::exit::{Exit, Failure};
use minikv_client::output::Output;
use minikv_client::runtime::on_client_runtime;
use minikv_transfer::key_value::{range, txn, watch};
use minikv_transfer::objects::{copy, delete, get, ls, put, share, stat};
use minikv_transfer::{Transfer, backup, export, import};
use operations::{
    clock, cluster, doctor, drive, erasure, explain, health, maintenance, rebalance, recover,
    status,
};
use server::{config, credentials, dev_cluster, key};
use setup::{client_config, completion, env, man, server_profile};

const EXAMPLES: &str = "\
Run `minikv COMMAND --help` for options and examples. Without a command, minikv starts a server; see `minikv server --help`.

Exit codes: 0 success, 1 failure, 2 invalid arguments, 3 not found, 4 access denied, 5 condition not met, \
6 server unavailable, 78 invalid configuration";

/// An S3-compatible object store that makes every write durable before acknowledging it.
#[derive(Debug, Parser)]
#[command(name = "minikv", version, after_help = EXAMPLES, args_conflicts_with_subcommands = true)]
pub(crate) struct Cli {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    server: server::ServerArgs,
    /// Print results and errors as JSON
    #[arg(long, global = true)]
    json: bool,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Start a server (the default command)
    Server(server::ServerCommand),
    /// Store a file or standard input under BUCKET/KEY or KEY
    Put(put::PutArgs),
    /// Write an object to a file or standard output
    Get(get::GetArgs),
    /// Copy files and folders to, from and between buckets
    Cp(copy::CopyArgs),
    /// Show an object's size, type and metadata
    Stat(stat::StatArgs),
    /// Print a temporary download link for an object
    Share(share::ShareArgs),
    /// Show your user, tenant and policies
    Whoami(whoami::WhoamiArgs),
    /// Save the addresses and keys of remote servers
    Profile(server_profile::ProfileArgs),
    /// Show the version of this program, or also of a server
    Version(whoami::VersionArgs),
    /// Delete an object or a folder (alias: rm)
    Delete(delete::DeleteArgs),
    /// List the objects in a bucket
    Ls(ls::LsArgs),
    /// List keys in order, with revisions and values
    Range(range::RangeArgs),
    /// List the keys in a bucket, then stream every change
    Watch(watch::WatchArgs),
    /// Write several keys atomically if all checks pass
    Txn(txn::TxnArgs),
    /// Write many keys independently in one request
    Batch(txn::BatchArgs),
    /// List, create, configure, rewind and delete buckets
    Bucket(bucket::BucketArgs),
    /// Manage storage quotas for tenants and buckets
    Quota(quota::QuotaArgs),
    /// Show storage usage by tenant and bucket
    Usage(usage::UsageArgs),
    /// Create, suspend, export and delete tenants (accounts that own users, keys and buckets)
    Tenant(tenant::TenantArgs),
    /// List, create, disable and delete users
    User(user::UserArgs),
    /// Manage groups of users
    Group(group::GroupArgs),
    /// List, create, rotate, disable and delete access keys
    AccessKey(access_key::AccessKeyArgs),
    /// Manage policies and attach them to users and groups
    Policy(policy::PolicyArgs),
    /// Manage OpenID Connect and LDAP identity providers
    Idp(idp::IdpArgs),
    /// Sign in through an identity provider, and print credentials as shell variables
    #[command(
        after_help = "Examples:\n  eval \"$(minikv login)\"\n  eval \"$(minikv login dir --user alice)\""
    )]
    Login(login::LoginArgs),
    /// List and revoke the sessions of users of identity providers
    Session(session::SessionArgs),
    /// Create and update buckets, users, policies and keys from a file
    Apply(Box<apply::ApplyArgs>),
    /// Read the audit trail of changes and denied requests
    Audit(audit::AuditArgs),
    /// Explain a request: who sent it, why it was rejected, and how long each step took
    Explain(explain::ExplainArgs),
    /// Manage webhooks and brokers for bucket notifications
    Target(notify_target::NotifyTargetArgs),
    /// Manage remote sites for bucket replication
    Site(site::SiteArgs),
    /// Replicate buckets to other sites, and show the progress
    Replication(replication::ReplicationArgs),
    /// Copy buckets from another S3 store, such as MinIO
    Import(Box<import::ImportArgs>),
    /// Export objects as plain files, from a server or a backup
    Export(Box<export::ExportArgs>),
    /// Back up a running store or cluster to a directory or another S3 store
    Backup(Box<backup::BackupArgs>),
    /// Restore a backup into a new data directory, or run and promote a standby
    Restore(Box<backup::restore::RestoreArgs>),
    /// Show the server's status
    Status(status::StatusArgs),
    /// Check for corrupt or missing data
    Verify(maintenance::VerifyArgs),
    /// Repair corrupt or missing data from other copies, and report what remains
    Repair(maintenance::RepairArgs),
    /// Reclaim disk space from data that is no longer needed
    Compact(maintenance::CompactArgs),
    /// Distribute data and load evenly across the nodes of a cluster
    Rebalance(rebalance::RebalanceArgs),
    /// Show or confirm the server's time
    Clock(clock::ClockArgs),
    /// Add, list, drain and remove cluster nodes
    Cluster(cluster::ClusterArgs),
    /// List, add, drain, remove and replace drives
    Drive(drive::DriveArgs),
    /// Show and set the erasure coding scheme
    Erasure(erasure::ErasureArgs),
    /// Run a local cluster for testing and evaluation
    DevCluster(dev_cluster::DevClusterArgs),
    /// Check whether the server is ready (for container health checks)
    Health(health::HealthArgs),
    /// Diagnose problems with this machine, the server and the connection to it
    Doctor(doctor::DoctorArgs),
    /// Print the environment variables that AWS clients read
    Env(env::EnvArgs),
    /// Print the configuration for a client: aws, boto3, rclone, restic, terraform, …
    ClientConfig(client_config::ClientConfigArgs),
    /// Show the root credentials stored in a data directory
    Credentials(credentials::CredentialsArgs),
    /// Show what a damaged Raft group has lost, and accept the loss to bring it back online
    Recover(recover::RecoverArgs),
    /// List, add, rotate and protect the master keys for server-side encryption
    Key(key::KeyArgs),
    /// Show the server's settings
    Config(config::ConfigArgs),
    /// Print a shell completion script
    Completion(completion::CompletionArgs),
    /// Write the man pages to a directory
    Man(man::ManArgs),
}

pub fn main() -> ExitCode {
    let words = as_for_minikv(std::env::args_os().collect());
    let root = path_flags::expanding_home(help::with_unbroken_examples(command()));
    let words = leading_options::move_behind_command(&root, words);
    let matches = bucket_tenant::parse(root, words.clone());
    let parsed = matches.and_then(|matches| Ok((Cli::from_arg_matches(&matches)?, matches)));
    let (cli, matches) = match parsed {
        Ok(parsed) => parsed,
        Err(error) => return argument_errors::report(&error, &words).into(),
    };
    let output = Output { json: cli.json };
    destructive::name_server(&matches, output);
    if let Err(error) = minikv_config::Environment::check_process() {
        let failure = Failure::from(error);
        output.warn(&failure);
        return failure.exit.into();
    }
    let done = match cli.command {
        None => server::run(cli.server.into(), output),
        Some(Command::Server(args)) => server::run(args, output),
        Some(Command::Put(args)) => args.run(output),
        Some(Command::Get(args)) => args.run(output),
        Some(Command::Delete(args)) => args.run(output),
        Some(Command::Cp(args)) => args.run(output),
        Some(Command::Stat(args)) => args.run(output),
        Some(Command::Share(args)) => args.run(output),
        Some(Command::Whoami(args)) => on_client_runtime(whoami::run(args, output)),
        Some(Command::Version(args)) => on_client_runtime(whoami::version(args, output)),
        Some(Command::Profile(args)) => server_profile::run(args, output),
        Some(Command::Ls(args)) => args.run(output),
        Some(Command::Range(args)) => args.run(output),
        Some(Command::Watch(args)) => args.run(output),
        Some(Command::Txn(args)) => args.run(output),
        Some(Command::Batch(args)) => args.run(output),
        Some(Command::Bucket(args)) => on_client_runtime(bucket::run(args, output)),
        Some(Command::Quota(args)) => on_client_runtime(quota::run(args, output)),
        Some(Command::Usage(args)) => on_client_runtime(usage::run(args, output)),
        Some(Command::Tenant(args)) => on_client_runtime(tenant::run(args, output)),
        Some(Command::User(args)) => on_client_runtime(user::run(args, output)),
        Some(Command::AccessKey(args)) => on_client_runtime(access_key::run(args, output)),
        Some(Command::Policy(args)) => on_client_runtime(policy::run(args, output)),
        Some(Command::Apply(args)) => on_client_runtime(apply::run(*args, output)),
        Some(Command::Group(args)) => on_client_runtime(group::run(args, output)),
        Some(Command::Idp(args)) => on_client_runtime(idp::run(args, output)),
        Some(Command::Login(args)) => on_client_runtime(login::run(args, output)),
        Some(Command::Session(args)) => on_client_runtime(session::run(args, output)),
        Some(Command::Audit(args)) => on_client_runtime(audit::run(args, output)),
        Some(Command::Explain(args)) => on_client_runtime(explain::run(args, output)),
        Some(Command::Target(args)) => on_client_runtime(notify_target::run(args, output)),
        Some(Command::Site(args)) => on_client_runtime(site::run(args, output)),
        Some(Command::Replication(args)) => on_client_runtime(replication::run(args, output)),
        Some(Command::Import(args)) => args.run(output),
        Some(Command::Export(args)) => args.run(output),
        Some(Command::Backup(args)) => args.run(output),
        Some(Command::Restore(args)) => args.run(output),
        Some(Command::Status(args)) => on_client_runtime(status::run(args, output)),
        Some(Command::Verify(args)) => on_client_runtime(maintenance::verify(args, output)),
        Some(Command::Repair(args)) => on_client_runtime(maintenance::repair(args, output)),
        Some(Command::Compact(args)) => on_client_runtime(maintenance::compact(args, output)),
        Some(Command::Clock(args)) => on_client_runtime(clock::run(args, output)),
        Some(Command::Rebalance(args)) => on_client_runtime(rebalance::run(args, output)),
        Some(Command::Cluster(args)) => on_client_runtime(cluster::run(args, output)),
        Some(Command::Drive(args)) => on_client_runtime(drive::run(args, output)),
        Some(Command::Erasure(args)) => on_client_runtime(erasure::run(args, output)),
        Some(Command::DevCluster(args)) => on_client_runtime(dev_cluster::run(args, output)),
        Some(Command::Health(args)) => on_client_runtime(health::run(args, output)),
        Some(Command::Doctor(args)) => on_client_runtime(doctor::run(args, output)),
        Some(Command::Env(args)) => on_client_runtime(env::run(&args, output)),
        Some(Command::ClientConfig(args)) => on_client_runtime(client_config::run(&args, output)),
        Some(Command::Credentials(args)) => credentials::run(&args, output),
        Some(Command::Recover(args)) => recover::run(&args, output),
        Some(Command::Key(args)) => on_client_runtime(key::run(args, output)),
        Some(Command::Config(args)) => config::run(args, output),
        Some(Command::Completion(args)) => completion::run(&args, output),
        Some(Command::Man(args)) => man::run(&args, output),
    };
    match done {
        Ok(()) => Exit::Ok.into(),
        Err(failure) => {
            if failure.exit != Exit::Ok {
                output.warn(&failure);
            }
            failure.exit.into()
        }
    }
}

/// Treats `minikv minio server DIR` as `minikv server DIR`. MinIO's image accepts the program name,
/// so compose files have it in `command`.
fn as_for_minikv(mut words: Vec<OsString>) -> Vec<OsString> {
    if words.iter().skip(1).take(2).eq(["minio", "server"]) {
        words.remove(1);
    }
    words
}

/// The whole command tree, for tests and documentation.
pub fn command() -> clap::Command {
    help::grouped(help::with_aliases(bucket_tenant::with_flag(Cli::command())))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn help_reads_as_reviewed() {
        let mut root = command().term_width(100);
        root.build();
        let mut text = root.render_long_help().to_string();
        for name in root
            .get_subcommands()
            .map(|c| c.get_name().to_owned())
            .collect::<Vec<_>>()
        {
            let sub = root.find_subcommand_mut(&name).unwrap();
            text.push_str(&format!("\n======== minikv {name}\n{}", sub.render_help()));
        }
        insta::assert_snapshot!(text.replace(env!("CARGO_PKG_VERSION"), "VERSION"));
    }

    /// clap's own checks, such as no flag twice.
    #[test]
    fn command_line_is_consistent() {
        command().debug_assert();
    }

    /// Tokens and secrets are random base64, so one in 64 begins with `-`.
    #[test]
    fn every_flag_for_a_token_or_secret_accepts_a_leading_hyphen() {
        fn check(command: &clap::Command) -> usize {
            let mut checked = 0;
            for arg in command.get_arguments() {
                let name = arg.get_long().unwrap_or_default();
                let values = arg.get_value_names().unwrap_or_default();
                let is_token = values.iter().any(|value| value.starts_with("TOKEN"));
                if is_token || name.ends_with("secret-key") || name.ends_with("access-key") {
                    let command = command.get_name();
                    assert!(arg.is_allow_hyphen_values_set(), "{command} --{name}");
                    checked += 1;
                }
            }
            checked + command.get_subcommands().map(check).sum::<usize>()
        }
        assert!(check(&command()) > 10);
    }

    #[test]
    fn join_token_with_leading_hyphens_is_accepted_in_both_forms() {
        for token in ["-SAbc@a:9002", "--Abc@a:9002", "-h_bc@a:9002"] {
            let attached = format!("--join={token}");
            for flag in [&["--join", token][..], &[&attached]] {
                for start in [&["minikv"][..], &["minikv", "server"]] {
                    let cli = Cli::try_parse_from([start, flag, &["--quiet"]].concat()).unwrap();
                    let given = match cli.command {
                        Some(Command::Server(args)) => args.given(),
                        _ => cli.server.given(),
                    };
                    assert_eq!(given.flags, [("join", token.to_owned())]);
                }
            }
        }
    }

    #[test]
    fn next_flag_is_not_taken_as_a_missing_secret() {
        for next in ["--quiet", "--data-dir=/srv", "--console-address=:9001"] {
            let parsed = Cli::try_parse_from(["minikv", "server", "--root-secret-key", next]);
            let error = parsed.unwrap_err().to_string();
            assert!(error.contains("the value is missing"), "{error}");
        }
    }

    /// The word is removed only from a MinIO command.
    #[test]
    fn minio_container_command_starts_a_server() {
        let words = |line: &str| line.split(' ').map(OsString::from).collect::<Vec<_>>();
        let theirs = "minikv minio server /data --address :9000";
        assert_eq!(
            as_for_minikv(words(theirs)),
            words("minikv server /data --address :9000")
        );
        for ours in ["minikv", "minikv put minio server", "minikv minio ls"] {
            assert_eq!(as_for_minikv(words(ours)), words(ours));
        }
    }

    /// `minikv --data-dir x` and `minikv server --data-dir x` are the same.
    #[test]
    fn no_subcommand_starts_the_server() {
        let alone = Cli::try_parse_from(["minikv", "--data-dir", "/x", "--fsync=never"]).unwrap();
        let named =
            Cli::try_parse_from(["minikv", "server", "--data-dir", "/x", "--fsync", "never"])
                .unwrap();
        let Some(Command::Server(args)) = named.command else {
            panic!("not a server")
        };
        assert_eq!(args.given().flags, alone.server.given().flags);
        assert_eq!(
            args.given().flags,
            vec![("data-dir", "/x".to_owned()), ("fsync", "never".to_owned())]
        );
    }
}
