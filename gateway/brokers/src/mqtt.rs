//! Publishes to an MQTT topic with QoS 1 or 2.
//!
//! Always true: MQTT 5 is used if the broker supports it. In 3.1.1, a broker cannot reject a message,
//! so it acknowledges one that it discards.
//!
//! Elsewhere: the packets of both versions (`mqtt_socket`).

use std::collections::BTreeMap;

use async_trait::async_trait;
use futures::future::{self, Either};
use minikv_base::env::clock;
use minikv_base::env::task::race;
use minikv_service::outbound::broker::{
    BrokerConnection, BrokerError, BrokerTarget, Delivery, EventMessage,
};
use tokio::sync::{mpsc, oneshot};

use crate::mqtt_reply::Reply;
use crate::mqtt_socket::{MqttSocket, Publication};
use crate::{CLOSED, Connected, SocketTask};

/// The lowest reason code that is a failure.
const FIRST_FAILURE: u8 = 0x80;

/// A message, and where to report the reason code of its acknowledgement.
type Request = (Vec<u8>, oneshot::Sender<u8>);

struct Mqtt {
    target: BrokerTarget,
    requests: mpsc::Sender<Request>,
    publication: Publication,
    _socket: SocketTask,
}

pub async fn connect(target: &BrokerTarget) -> Connected {
    let socket = MqttSocket::open(target).await?;
    let (requests, receiver) = mpsc::channel(16);
    Ok(Box::new(Mqtt {
        target: target.clone(),
        requests,
        publication: socket.publication.clone(),
        _socket: SocketTask::spawn(async move {
            if let Err(error) = exchange(socket, receiver).await {
                tracing::info!(%error, "an MQTT connection ended");
            }
        }),
    }))
}

/// Sends messages and matches acknowledgements to them. Returning fails all that are pending.
async fn exchange(
    mut socket: MqttSocket,
    mut requests: mpsc::Receiver<Request>,
) -> Result<(), BrokerError> {
    let mut pending = BTreeMap::<u16, oneshot::Sender<u8>>::new();
    let mut ids = (1..=u16::MAX).cycle();
    loop {
        let request = if pending.len() < socket.max_pending {
            Either::Left(requests.recv())
        } else {
            Either::Right(future::pending())
        };
        match clock::timeout(socket.ping_interval, race(socket.reply(), request)).await {
            Err(_) => socket.ping().await?,
            Ok(Either::Right(None)) => return Ok(()),
            Ok(Either::Right(Some((body, done)))) => {
                let id = ids.find(|id| !pending.contains_key(id)).ok_or(CLOSED)?;
                pending.insert(id, done);
                socket.publish(id, body).await?;
            }
            Ok(Either::Left(reply)) => match reply? {
                Reply::Received { id, reason } if reason < FIRST_FAILURE => {
                    socket.release(id).await?;
                }
                Reply::Received { id, reason } | Reply::Completed { id, reason } => {
                    // The publisher may have timed out.
                    _ = pending.remove(&id).map(|done| done.send(reason));
                }
                Reply::Other => {}
            },
        }
    }
}

/// What the reason code of an acknowledgement says about a message of this size.
fn delivery(reason: u8, bytes: usize) -> Result<Delivery, BrokerError> {
    let advice = match reason {
        ..FIRST_FAILURE => return Ok(Delivery::Accepted),
        // Not defined for acknowledgements, but Mosquitto uses it for `message_size_limit`.
        0x95 => return Ok(Delivery::TooLarge),
        0x87 => "the user is not authorized to publish to this topic".to_owned(),
        0x90 => "the topic is invalid".to_owned(),
        0x97 => "its quota is exceeded".to_owned(),
        // Older versions of Mosquitto use a code that has temporary causes in other brokers.
        _ => format!("if this repeats, check that it allows messages of {bytes} bytes"),
    };
    Err(format!("the broker rejected the event with reason {reason:#04x}; {advice}").into())
}

#[async_trait]
impl BrokerConnection for Mqtt {
    async fn publish(&self, message: &EventMessage) -> Result<Delivery, BrokerError> {
        let body = message.body();
        if !self.publication.allows(&body) {
            // The limit may have been raised, so only a new connection is evidence.
            let current = MqttSocket::open(&self.target).await?.publication;
            if current.allows(&body) {
                return Err("the broker's size limit has changed".into());
            }
            return Ok(Delivery::TooLarge);
        }
        let (done, acknowledged) = oneshot::channel();
        let bytes = body.len();
        self.requests.send((body, done)).await.map_err(|_| CLOSED)?;
        // A size limit that the broker has not announced looks like any other disconnect.
        let reason = acknowledged.await.map_err(|_| {
            format!("{CLOSED}; if this repeats, check that it allows messages of {bytes} bytes")
        })?;
        delivery(reason, bytes)
    }
}
