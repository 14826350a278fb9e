//! `minikv completion`: shell completion scripts.

use clap::Args;
use clap_complete::Shell;

use minikv_client::exit::Failure;
use minikv_client::output::Output;

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  # Enable in the current shell
  source <(minikv completion bash)
  # Install for all users
  minikv completion bash | sudo tee /etc/bash_completion.d/minikv
  minikv completion zsh > ~/.zfunc/_minikv
  minikv completion fish > ~/.config/fish/completions/minikv.fish")]
pub struct CompletionArgs {
    /// Shell to generate the script for
    shell: Shell,
}

pub fn run(args: &CompletionArgs, output: Output) -> Result<(), Failure> {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut crate::command(), "minikv", &mut script);
    let script = String::from_utf8_lossy(&script).into_owned();
    let shell = args.shell.to_string();
    output.answer(
        || script.clone(),
        || serde_json::json!({ "shell": shell, "script": script }),
    )
}
