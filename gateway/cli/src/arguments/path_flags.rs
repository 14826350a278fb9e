//! Expands `~` in every flag that takes a path. A shell expands `--flag ~/x`, but not `--flag=~/x`.
//!
//! Elsewhere: the expansion rules, and expansion in server settings (`config::home`).

use std::any::TypeId;
use std::path::PathBuf;

use clap::builder::{PathBufValueParser, TypedValueParser};
use clap::{Arg, Command};
use minikv_config::{Environment, home};

/// Enables `~` expansion for the command and all its subcommands.
pub(crate) fn expanding_home(command: Command) -> Command {
    command.mut_args(expanding).mut_subcommands(expanding_home)
}

fn expanding(arg: Arg) -> Arg {
    let is_path = arg.get_value_parser().type_id() == TypeId::of::<PathBuf>();
    let Some(name) = arg.get_long().filter(|_| is_path) else {
        return arg;
    };
    let flag = format!("--{name}");
    let expand = move |path: PathBuf| home::expand(&flag, &path, &Environment::of_process());
    arg.value_parser(PathBufValueParser::new().try_map(expand))
}
