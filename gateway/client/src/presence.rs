//! Finds out which store runs at an address.
//!
//! Always true: `probe` sends no credentials.

use std::time::Duration;

use http::{HeaderValue, Method};
use minikv_admin::health::{STORE_HEADER, cluster_tag};
use minikv_service::outbound::client::SendError;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::{CliClient, ClientCall};
use crate::connection::ServerConnection;
use crate::exit::Failure;

const TIMEOUT: Duration = Duration::from_secs(5);

#[derive(PartialEq, Eq, Debug)]
pub enum Presence {
    Present,
    /// A server that might be the store, such as one that hangs, or has an unknown certificate.
    Unidentified,
    OtherStore,
    /// With the reason.
    Absent(String),
}

pub async fn probe(server: &ServerConnection, cluster: u128) -> Result<Presence, Failure> {
    let client = CliClient::unsigned(server.clone())?;
    let request = ClientCall::new(Method::GET).path("/livez").request()?;
    let Ok(sent) = timeout(TIMEOUT, client.store.try_once(request)).await else {
        // A server that is recovering, overloaded or suspended accepts connections, and serves them later.
        let connecting = TcpStream::connect((server.http.host(), server.http.port()));
        return Ok(match timeout(TIMEOUT, connecting).await {
            Ok(Ok(_)) => Presence::Unidentified,
            _ => Presence::Absent("the request timed out".to_owned()),
        });
    };
    Ok(match sent {
        Ok((status, response)) => match response.headers.get(STORE_HEADER) {
            Some(tag) if *tag != cluster_tag(cluster) => Presence::OtherStore,
            // The responses of a proxy without a backend.
            None if matches!(status.as_u16(), 404 | 502..=504) => {
                Presence::Absent(format!("status {status}"))
            }
            Some(_) => Presence::Present,
            None => Presence::Unidentified,
        },
        // The server has sent something: an unknown certificate, an alert, or plain HTTP.
        Err(SendError::Tls(_, cause)) if is_tls_error(&cause) => Presence::Unidentified,
        // A TCP proxy without a backend accepts connections, and then closes them.
        Err(
            error @ (SendError::Name(..)
            | SendError::Connect(..)
            | SendError::Tls(..)
            | SendError::Broken(_)
            | SendError::Stalled(_)),
        ) => Presence::Absent(error.to_string()),
        Err(error) => return Err(client.not_sent(&error)),
    })
}

/// A name for the store at the client's S3 port, which is the same on all of its nodes.
pub async fn identify(client: &CliClient) -> Result<String, Failure> {
    let call = ClientCall::new(Method::GET).path("/_minikv/livez");
    let tag = match client.send(call).await {
        Ok((mut headers, _)) => headers.remove(STORE_HEADER),
        Err(failure) if failure.is_server_failure() => return Err(failure),
        // Another product, or a proxy that hides this path.
        Err(_) => None,
    };
    Ok(tag
        .as_ref()
        .map_or_else(|| client.endpoint.to_string(), tag_text))
}

/// What `identify` returns for the store with this cluster ID.
pub fn store_name(cluster: u128) -> String {
    tag_text(&cluster_tag(cluster))
}

fn tag_text(tag: &HeaderValue) -> String {
    String::from_utf8_lossy(tag.as_bytes()).into_owned()
}

fn is_tls_error(cause: &std::io::Error) -> bool {
    cause.get_ref().is_some_and(|it| it.is::<rustls::Error>())
}
