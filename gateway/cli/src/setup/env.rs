//! `minikv env`: the variables that AWS clients read, for `eval "$(minikv env)"`.

use clap::{Args, ValueEnum};
use minikv_config::Environment;
use minikv_config::client_snippets::shell_quoted;
use minikv_server::credentials;

use minikv_client::connection::{ConnectionArgs, Prefer, ServerConnection};
use minikv_client::endpoint::Endpoint;
use minikv_client::exit::Failure;
use minikv_client::output::Output;
use minikv_client::same_store;

#[derive(Args, Debug)]
#[command(after_help = "Examples:\n  eval \"$(minikv env)\"\n  minikv env --shell fish | source")]
pub struct EnvArgs {
    /// Shell that will read the output
    #[arg(long, value_enum, default_value = "bash")]
    shell: Shell,
    #[command(flatten)]
    pub target: ConnectionArgs,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Shell {
    /// Also works for sh and zsh
    Bash,
    Fish,
    Pwsh,
}

pub async fn run(args: &EnvArgs, output: Output) -> Result<(), Failure> {
    let (target, direct) = for_clients(&args.target, output).await?;
    let mut variables = variables(&target)?;
    if let Some(direct) = direct {
        // minikv's own commands must keep working while a proxy is down or out of reach.
        variables.retain(|(name, _)| *name != "MINIKV_ENDPOINT");
        variables.push(("MINIKV_ENDPOINT", direct.to_string()));
    }
    // Later commands check that these variables name one store.
    let http = if target.misses_http {
        String::new()
    } else {
        target.http.to_string()
    };
    variables.push(("MINIKV_HTTP_ENDPOINT", http));
    print(args, &variables, output)
}

/// The server as other clients reach it. If that is at its `s3-url`, also returns the direct address.
pub(crate) async fn for_clients(
    args: &ConnectionArgs,
    output: Output,
) -> Result<(ServerConnection, Option<Endpoint>), Failure> {
    let environment = Environment::of_process();
    let mut target = ServerConnection::find(args, &environment, Prefer::DataDirectory)?;
    same_store::confirm_s3(&target).await?;
    if args.endpoint.is_some() || args.profile_name(&environment).is_some() {
        return Ok((target, None));
    }
    let url = credentials::read_s3_url(&target.data_dir).map_err(|cause| {
        let path = credentials::path(&target.data_dir);
        Failure::io(format!("cannot read {}", path.display()), &cause)
    })?;
    let Some(url) = url else {
        return Ok((target, None));
    };
    let public: Endpoint = url.to_ascii_lowercase().parse()?;
    // Clients will trust only this CA, so they would reject a proxy with a certificate of its own.
    if let Some(ca) = &target.trust.own_ca
        && public.is_https()
        && !same_store::is_certified_by(&public, ca).await
    {
        output.warning(&format!(
            "s3-url {public} does not respond with a certificate of --tls auto, so these settings use {}",
            target.s3
        ));
        return Ok((target, None));
    }
    let direct = std::mem::replace(&mut target.s3, public);
    Ok((target, Some(direct)))
}

pub fn print(args: &EnvArgs, variables: &[(&str, String)], output: Output) -> Result<(), Failure> {
    output.answer(
        || {
            variables
                .iter()
                .map(|(name, value)| args.shell.line(name, value))
                .collect()
        },
        || {
            variables
                .iter()
                .map(|(name, value)| (*name, value.as_str()))
                .collect::<serde_json::Value>()
        },
    )
}

pub fn variables(target: &ServerConnection) -> Result<Vec<(&'static str, String)>, Failure> {
    let keys = target.keys()?;
    let mut variables = vec![
        ("AWS_ENDPOINT_URL_S3", target.s3.to_string()),
        ("AWS_ACCESS_KEY_ID", keys.access_key.clone()),
        ("AWS_SECRET_ACCESS_KEY", keys.secret_key.expose().to_owned()),
        ("AWS_REGION", target.region.clone()),
        // Version 1 of the aws CLI and boto3 read the region only from this variable.
        ("AWS_DEFAULT_REGION", target.region.clone()),
    ];
    if let Some(token) = &keys.session_token {
        variables.push(("AWS_SESSION_TOKEN", token.expose().to_owned()));
    }
    if let Some(ca) = target.ca_for_clients() {
        variables.push(("AWS_CA_BUNDLE", ca));
    }
    // These would take precedence over the variables above.
    if Environment::of_process().get("MINIKV_ENDPOINT").is_some() {
        variables.push(("MINIKV_ENDPOINT", target.s3.to_string()));
    }
    if Environment::of_process().get("MINIKV_PROFILE").is_some() {
        variables.push(("MINIKV_PROFILE", String::new()));
    }
    Ok(variables)
}

impl Shell {
    fn line(self, name: &str, value: &str) -> String {
        match self {
            Shell::Bash => format!("export {name}={}\n", shell_quoted(value)),
            Shell::Fish => format!(
                "set -gx {name} '{}'\n",
                value.replace('\\', r"\\").replace('\'', r"\'")
            ),
            Shell::Pwsh => format!("$Env:{name} = '{}'\n", value.replace('\'', "''")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A secret that contains shell metacharacters is preserved exactly.
    #[test]
    fn values_are_quoted_for_each_shell() {
        assert_eq!(Shell::Bash.line("A", "plain-1"), "export A=plain-1\n");
        assert_eq!(
            Shell::Bash.line("A", "it's $HOME"),
            "export A='it'\\''s $HOME'\n"
        );
        assert_eq!(Shell::Fish.line("A", "a'b\\c"), "set -gx A 'a\\'b\\\\c'\n");
        assert_eq!(Shell::Pwsh.line("A", "a'b"), "$Env:A = 'a''b'\n");
    }
}
