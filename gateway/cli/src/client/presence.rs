//! Finds out whether a certain store still runs at an address.
//!
//! Always true: the check sends no credentials.

use std::time::Duration;

use http::Method;
use minikv_admin::http::health::{STORE_HEADER, cluster_tag};
use minikv_service::outbound::client::SendError;

use super::{CliClient, ClientCall, certificate_error};
use crate::connection::ServerConnection;
use crate::exit::Failure;

const TIMEOUT: Duration = Duration::from_secs(5);

#[derive(PartialEq, Eq, Debug)]
pub(crate) enum Presence {
    Present,
    /// A server that might be the store, such as one with an unknown certificate.
    Unidentified,
    OtherStore,
    /// With the reason.
    Absent(String),
}

pub(crate) async fn probe(server: &ServerConnection, cluster: u128) -> Result<Presence, Failure> {
    let client = CliClient::unsigned(server.clone())?;
    let request = ClientCall::new(Method::GET).path("/livez").request()?;
    let Ok(sent) = tokio::time::timeout(TIMEOUT, client.store.try_once(request)).await else {
        return Ok(Presence::Absent("the request timed out".to_owned()));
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
        Err(SendError::Tls(_, cause)) if certificate_error(&cause).is_some() => {
            Presence::Unidentified
        }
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
