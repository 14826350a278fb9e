//! Reports a command line that clap has not accepted.
//!
//! Always true: under `--json`, every error is JSON. Help and the version stay text.

use std::ffi::OsString;

use super::{help, leading_options};
use minikv_client::exit::{Exit, Failure};
use minikv_client::output::Output;

/// Commands of other S3 tools, and what to run instead.
const OF_OTHER_TOOLS: [(&[&str], &str); 6] = [
    (&["cat"], "minikv get BUCKET/KEY"),
    (
        &["du"],
        "minikv usage shows the size of each bucket\n\
         for a folder: aws s3 ls --recursive --summarize s3://BUCKET/FOLDER/",
    ),
    (&["mb"], "minikv bucket create BUCKET"),
    (
        &["mv"],
        "minikv cp s3://BUCKET/OLD s3://BUCKET/NEW && minikv rm BUCKET/OLD\n\
         for a folder, add -r to both, or use aws s3 mv --recursive",
    ),
    (&["rb"], "minikv bucket delete BUCKET"),
    (
        &["sync", "mirror"],
        "minikv export BUCKET DIRECTORY downloads new and changed objects\n\
         to upload or delete too, use aws s3 sync after `eval \"$(minikv env)\"`, or rclone sync with `minikv client-config rclone`",
    ),
];

/// `words` starts with the program name.
pub fn report(error: &clap::Error, words: &[OsString]) -> Exit {
    let mut options = words.iter().take_while(|word| *word != "--");
    let json = options.any(|word| word == "--json");
    let failure = of_other_tool(words).or_else(|| json.then(|| from_clap(error)));
    match failure {
        Some(failure) if error.use_stderr() => Output { json }.warn(&failure),
        // `--help | head` closes the pipe early.
        _ => _ = help::print(error),
    }
    if error.use_stderr() {
        Exit::Usage
    } else {
        Exit::Ok
    }
}

fn of_other_tool(words: &[OsString]) -> Option<Failure> {
    let name = leading_options::command_name(words)?;
    let (_, instead) = OF_OTHER_TOOLS
        .iter()
        .find(|(names, _)| names.contains(&name))?;
    Some(Failure::new(Exit::Usage, format!("minikv has no command `{name}`")).fix(*instead))
}

/// The first paragraph of clap's message is the error. The others have tips and the usage.
fn from_clap(error: &clap::Error) -> Failure {
    let text = help::text(error);
    let (what, rest) = match text.strip_prefix("error: ") {
        Some(message) => message.split_once("\n\n").unwrap_or((message, "")),
        // In this case, clap prints only the help.
        None => ("a command or argument is missing", text.as_str()),
    };
    let what: Vec<&str> = what.lines().map(str::trim).collect();
    let rest = rest.trim();
    Failure {
        fix: (!rest.is_empty()).then(|| rest.to_owned()),
        ..Failure::new(Exit::Usage, what.join(" "))
    }
}
