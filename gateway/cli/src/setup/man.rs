//! `minikv man`: writes the man pages, for packages.

use std::path::PathBuf;

use clap::Args;

use minikv_client::exit::Failure;
use minikv_client::output::Output;

#[derive(Args, Debug)]
#[command(after_help = "Examples:\n  minikv man ~/.local/share/man/man1 && man minikv-put")]
pub struct ManArgs {
    /// Output directory; created if necessary
    #[arg(value_name = "DIR")]
    directory: PathBuf,
}

pub fn run(args: &ManArgs, output: Output) -> Result<(), Failure> {
    let directory =
        &minikv_client::drive_list::one_directory("the output directory", &args.directory)?;
    let written = std::fs::create_dir_all(directory)
        .and_then(|()| clap_mangen::generate_to(crate::command(), directory));
    written.map_err(|cause| {
        Failure::io(
            format!("cannot write man pages to {}", directory.display()),
            &cause,
        )
    })?;
    output.answer(
        || format!("wrote man pages to {}\n", directory.display()),
        || serde_json::json!({ "directory": directory }),
    )
}
