//! Client configuration for the session's access key, as printed by `minikv client-config`. The
//! secret key is never shown.

use axum::extract::State;
use axum::http::header::HOST;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use clap::ValueEnum;
use minikv_config::client_snippets::{Access, Endpoint, SnippetClient, snippet};
use serde::Serialize;

use super::session;
use crate::HttpState;
use crate::wire::Json;

/// Placeholder for the secret key, which the user already has.
const SECRET: &str = "SECRET-KEY";

#[derive(Serialize)]
struct Clients {
    clients: Vec<ClientSnippet>,
    /// The path of the CA in the snippets.
    ca: Option<String>,
}

#[derive(Serialize)]
struct ClientSnippet {
    name: String,
    /// Describes the snippet's format.
    about: String,
    text: String,
}

pub async fn clients(State(state): State<HttpState>, parts: Parts) -> Response {
    let caller = match session::caller(&state, &parts).await {
        Ok(caller) => caller,
        Err(refusal) => return session::refused(refusal),
    };
    let host = parts.headers.get(HOST).and_then(|host| host.to_str().ok());
    let console = state.console.as_ref();
    let endpoint = host.and_then(|host| console?.s3.beside(host));
    let access = Access {
        endpoint: Endpoint(endpoint.as_deref().unwrap_or_default()),
        access: &caller.access_key,
        secret: SECRET,
        ca: console.and_then(|console| console.ca.as_deref()),
        region: state.operations.region(),
    };
    let shown = SnippetClient::value_variants().iter().filter_map(|client| {
        let value = client.to_possible_value()?;
        Some(ClientSnippet {
            name: value.get_name().to_owned(),
            about: value
                .get_help()
                .map(ToString::to_string)
                .unwrap_or_default(),
            text: snippet(*client, &access),
        })
    });
    Json(Clients {
        clients: shown.collect(),
        ca: access.ca.map(str::to_owned),
    })
    .into_response()
}
