//! Client configuration for an access key, as printed by `minikv client-config`. The secret key is
//! never shown.

use axum::extract::State;
use axum::http::header::HOST;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use clap::ValueEnum;
use minikv_config::client_snippets::{Access, Endpoint, SnippetClient, snippet};
use minikv_config::users::is_access_key;
use minikv_model::auth::action::Action;
use minikv_model::auth::caller::Caller;
use minikv_service::tenancy::identity::change::ChangeError;
use minikv_service::tenancy::identity::rights::Rights;
use serde::{Deserialize, Serialize};

use super::session;
use crate::HttpState;
use crate::access::may;
use crate::whoami::granted_buckets;
use crate::wire::{Json, Query};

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

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KeyChoice {
    /// Defaults to the session's key.
    key: Option<String>,
}

/// A key that the caller does not manage is taken for another of its own.
async fn buckets_of_key(
    state: &HttpState,
    caller: &Caller,
    key: &str,
) -> Result<Option<Vec<String>>, ChangeError> {
    if key != &*caller.access_key && may(caller, Action::ManageUsers) {
        let by = Rights {
            principal: caller,
            all_tenants: may(caller, Action::ManageTenants),
        };
        match state
            .operations
            .identities()
            .subject_with_key(by, key)
            .await
        {
            Ok(Ok(holder)) => return Ok(granted_buckets(&holder.who)),
            Err(error @ ChangeError::Kv(_)) => return Err(error),
            Ok(Err(_)) | Err(_) => {}
        }
    }
    Ok(granted_buckets(caller))
}

pub async fn clients(
    State(state): State<HttpState>,
    Query(choice): Query<KeyChoice>,
    parts: Parts,
) -> Response {
    let caller = match session::caller(&state, &parts).await {
        Ok(caller) => caller,
        Err(refusal) => return session::refused(refusal),
    };
    let key = choice.key.as_deref().unwrap_or(&caller.access_key);
    // The key comes from a link, and ends up in text that the user runs.
    if key != &*caller.access_key && !is_access_key(key) {
        return ChangeError::Invalid("this is not an access key".to_owned()).into_response();
    }
    let granted = match buckets_of_key(&state, &caller, key).await {
        Ok(granted) => granted,
        Err(error) => return error.into_response(),
    };
    let host = parts.headers.get(HOST).and_then(|host| host.to_str().ok());
    let console = state.console.as_ref();
    let endpoint = host.and_then(|host| console?.s3.beside(host));
    let access = Access {
        endpoint: Endpoint(endpoint.as_deref().unwrap_or_default()),
        access: key,
        secret: SECRET,
        ca: console.and_then(|console| console.ca.as_deref()),
        region: state.operations.region(),
        granted_buckets: granted.as_deref(),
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
