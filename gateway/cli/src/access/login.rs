//! `minikv login`: signs in through an identity provider, and prints the session's credentials as
//! shell variables.
//!
//! Always true: standard output has only the variables, so it can be passed to `eval`.
//!
//! Elsewhere: the server's side (`console::single_sign_on`).

use std::io::{BufRead, BufReader, IsTerminal, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use clap::Args;
use http::Method;
use minikv_admin::console::single_sign_on::{
    Authorization, SessionCredentials, SignInChoice, SignInChoices, SignInRequest,
};
use minikv_config::{Environment, Secret};
use minikv_model::auth::canonical::query_pairs;
use minikv_service::federation::AuthorizationResponse;
use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};
use serde_json::{Value, json};

use super::identity::with_json;
use crate::arguments::value_file;
use crate::setup::env::{self, EnvArgs};
use minikv_client::confirm::read_line;
use minikv_client::connection::{ClientCredentials, Prefer, ServerConnection};
use minikv_client::exit::{Exit, Failure};
use minikv_client::output::to_the_second;
use minikv_client::output::{Output, note, visible};
use minikv_client::{CliClient, ClientCall};

const PATH: &str = "/console/v1/providers";
const BROWSER_TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Args, Debug)]
pub struct LoginArgs {
    /// Identity provider; required if the server has several
    provider: Option<String>,
    /// LDAP user name
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Read the LDAP password from this file instead of prompting for it
    #[arg(long, value_name = "FILE", requires = "user")]
    password_file: Option<PathBuf>,
    /// Print the sign-in URL without opening a browser
    #[arg(long)]
    no_browser: bool,
    #[command(flatten)]
    env: EnvArgs,
}

pub async fn run(args: LoginArgs, output: Output) -> Result<(), Failure> {
    let mut target = ServerConnection::find(
        &args.env.target,
        &Environment::of_process(),
        Prefer::Environment,
    )?;
    // The server would reject the request too, but only after the password has crossed the network.
    if target.http()?.url().is_exposed() {
        return Err(
            Failure::new(Exit::Usage, format!("{} does not use TLS", target.http))
                .fix("use an https:// endpoint, or an SSH tunnel to localhost"),
        );
    }
    let client = CliClient::unsigned(target.clone())?;
    let provider = choose(&client, args.provider.as_deref()).await?;
    let call = |step| {
        ClientCall::new(Method::POST)
            .path(PATH)
            .part(&provider.name)
            .part(step)
            .once()
    };
    let request = match (provider.kind.as_str(), args.user) {
        ("ldap", Some(user)) => {
            let password = match &args.password_file {
                Some(path) => value_file::read(path)?,
                None => prompt_for_secret("Password")
                    .map_err(|cause| Failure::io("cannot read the password", &cause))?,
            };
            SignInRequest::Ldap { user, password }
        }
        ("oidc", None) => {
            let cannot_listen = |cause| Failure::io("cannot listen for the browser", &cause);
            let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).map_err(cannot_listen)?;
            let port = listener.local_addr().map_err(cannot_listen)?.port();
            let Authorization { url, flow } = client
                .send_json(with_json(call("authorize"), &json!({ "port": port })))
                .await?;
            show_url(&url, !args.no_browser);
            let response = wait_for_response(listener, flow.state())?;
            SignInRequest::Oidc { flow, response }
        }
        _ => {
            return Err(Failure::new(
                Exit::Usage,
                "--user is required for an LDAP provider, and is not used with OpenID Connect",
            ));
        }
    };
    // The first connection may have been closed while the user was signing in.
    let client = CliClient::unsigned(target.clone())?;
    let session: SessionCredentials = client
        .send_json(with_json(call("credentials"), &request))
        .await?;
    note(format!(
        "Signed in as {} until {} UTC.",
        visible(&session.user),
        to_the_second(&session.expires)
    ));
    for variable in ["MINIKV_ROOT_ACCESS_KEY", "MINIO_ROOT_USER"] {
        if Environment::of_process().get(variable).is_some() {
            output.hint(
                &format!("minikv commands use {variable} and not this session"),
                &format!("unset {variable}"),
            );
        }
    }
    if let (Some(s3), None) = (&session.s3, &args.env.target.endpoint) {
        target.s3 = s3.parse()?;
    }
    target.region = session.region;
    target.keys = Some(ClientCredentials {
        access_key: session.access_key,
        secret_key: Secret::new(session.secret_key),
        // Clears the token of earlier credentials.
        session_token: Some(Secret::new("")),
        from: provider.name,
    });
    let mut variables = env::variables(&target)?;
    variables.push(("MINIKV_HTTP_ENDPOINT", target.http.to_string()));
    env::print(&args.env, &variables, output)
}

async fn choose(client: &CliClient, name: Option<&str>) -> Result<SignInChoice, Failure> {
    let listed = client
        .send_json(ClientCall::new(Method::GET).path(PATH))
        .await;
    let SignInChoices { providers } = listed.map_err(|failure| match failure.exit {
        Exit::Denied => Failure::new(Exit::Denied, "this server does not offer sign-in")
            .fix("start it with the console enabled"),
        _ => failure,
    })?;
    let names: Vec<String> = providers
        .iter()
        .map(|provider| visible(&provider.name))
        .collect();
    let found = providers
        .into_iter()
        .find(|provider| name.map_or(names.len() == 1, |name| provider.name == name));
    found.ok_or_else(|| {
        if names.is_empty() {
            Failure::new(Exit::NotFound, "this server has no identity provider")
                .fix("add one with minikv idp add")
        } else {
            Failure::new(
                Exit::Usage,
                format!(
                    "specify one of these identity providers: {}",
                    names.join(", ")
                ),
            )
        }
    })
}

pub(crate) fn prompt_for_secret(label: &str) -> std::io::Result<String> {
    let stdin = std::io::stdin();
    let line = if stdin.is_terminal() {
        let before = tcgetattr(&stdin)?;
        let mut silent = before.clone();
        silent.local_modes.remove(LocalModes::ECHO);
        tcsetattr(&stdin, OptionalActions::Now, &silent)?;
        minikv_client::output::prompt(&format!("{label}: "));
        let read = read_line();
        tcsetattr(&stdin, OptionalActions::Now, &before)?;
        note("");
        read?
    } else {
        read_line()?
    };
    Ok(line.trim_end_matches(['\r', '\n']).to_owned())
}

fn show_url(url: &str, opens_browser: bool) {
    note(format!(
        "Open this URL to sign in:\n\n{}\n\nIf the browser is on another machine, the final redirect fails. Paste its URL here.",
        visible(url)
    ));
    if opens_browser && (url.starts_with("https://") || url.starts_with("http://")) {
        let started = Command::new("xdg-open")
            .arg(url)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
        if let Err(cause) = started {
            note(format!(
                "note: cannot start a browser with xdg-open: {cause}"
            ));
        }
    }
}

/// The response in a URL or request line, if it belongs to this sign-in.
fn response_in(line: &str, state: &str) -> Option<AuthorizationResponse> {
    let query = line
        .split_once('?')?
        .1
        .split([' ', '#', '\r', '\n'])
        .next()?;
    let fields: Value = query_pairs(query).ok()?.into_iter().collect();
    serde_json::from_value(fields)
        .ok()
        .filter(|response: &AuthorizationResponse| response.state == state)
}

fn serve_browser(
    mut stream: TcpStream,
    state: &str,
) -> std::io::Result<Option<AuthorizationResponse>> {
    stream.set_read_timeout(Some(Duration::from_secs(2)))?;
    let lines = BufReader::new((&stream).take(64 << 10)).lines();
    let head: Vec<String> = lines
        .take_while(|line| !line.as_ref().is_ok_and(String::is_empty))
        .collect::<Result<_, _>>()?;
    let response = head.first().and_then(|line| response_in(line, state));
    let (status, text) = match response {
        Some(_) => (
            "200 OK",
            "You can close this page and return to the terminal.",
        ),
        None => (
            "404 Not Found",
            "This is not the sign-in that minikv login is waiting for.",
        ),
    };
    write!(
        stream,
        "HTTP/1.1 {status}\r\ncontent-type: text/plain\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{text}",
        text.len()
    )?;
    Ok(response)
}

/// Waits for the browser's request, or for its address on standard input. The thread that does not
/// get a response ends with the process.
fn wait_for_response(
    listener: TcpListener,
    state: String,
) -> Result<AuthorizationResponse, Failure> {
    let (sender, receiver) = mpsc::channel();
    let (pasted, expected) = (sender.clone(), state.clone());
    std::thread::spawn(move || {
        // Browsers also open connections that they never use.
        let response = listener
            .incoming()
            .find_map(|stream| serve_browser(stream.ok()?, &state).ok()?);
        response.map(|response| sender.send(response).is_ok())
    });
    std::thread::spawn(move || {
        while let Some(line) = read_line().ok().filter(|line| !line.is_empty()) {
            match response_in(&line, &expected) {
                Some(response) => return pasted.send(response).is_ok(),
                None => note("That is not the address of this sign-in."),
            }
        }
        false
    });
    receiver.recv_timeout(BROWSER_TIMEOUT).map_err(|_| {
        Failure::new(
            Exit::Failure,
            "the sign-in was not completed within 10 minutes",
        )
    })
}
