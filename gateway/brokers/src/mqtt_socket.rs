//! One connection to an MQTT broker: negotiates version 5 or 3.1.1, and sends and reads their packets.
//!
//! Only the library's packets are used: its client neither accepts an open connection, nor tells a
//! caller when its own message was acknowledged.
//!
//! Elsewhere: reading acknowledgements (`mqtt_reply`), and matching them to messages (`mqtt`).

use std::time::Duration;

use bytes::BytesMut;
use minikv_base::env::{clock, random};
use minikv_service::outbound::broker::{BrokerError, BrokerTarget, Stream};
use rumqttc::mqttbytes::{self, v4 as v3};
use rumqttc::v5::mqttbytes::{self as mqttbytes5, v5};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::mqtt_reply::{CONNACK, Disconnected, Reply, connect_reason};
use crate::{CLIENT_NAME, CLOSED};

const KEEP_ALIVE_SECONDS: u16 = 60;
const RESTART_PAUSE: Duration = Duration::from_secs(1);
const MAX_INCOMING_BYTES: usize = 1 << 20;

const PUBREL: u8 = 0x62;
const PINGREQ: u8 = 0xc0;
const UNSUPPORTED_VERSION: u8 = 0x84;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Version {
    V3,
    V5,
}

/// How messages are published on a connection.
#[derive(Clone)]
pub struct Publication {
    version: Version,
    topic: String,
    qos: u8,
    max_packet_bytes: Option<u32>,
}

impl Publication {
    /// Whether the message is within the size limit that the broker has announced.
    pub fn allows(&self, body: &[u8]) -> bool {
        self.max_packet_bytes.is_none_or(|limit| {
            let packet = self.packet(1, body.to_vec());
            packet.is_ok_and(|packet| packet.len() <= limit as usize)
        })
    }

    fn packet(&self, pkid: u16, body: Vec<u8>) -> Result<BytesMut, BrokerError> {
        let mut packet = BytesMut::new();
        if self.version == Version::V5 {
            let qos = mqttbytes5::qos(self.qos).ok_or("the QoS is invalid")?;
            let publish = v5::Publish::new(&self.topic, qos, body, None);
            v5::Publish { pkid, ..publish }.write(&mut packet)?;
        } else {
            let publish = v3::Publish::new(&self.topic, mqttbytes::qos(self.qos)?, body);
            v3::Publish { pkid, ..publish }.write(&mut packet)?;
        }
        Ok(packet)
    }
}

pub struct MqttSocket {
    stream: Box<dyn Stream>,
    unread: BytesMut,
    pub publication: Publication,
    /// How many messages may be unacknowledged.
    pub max_pending: usize,
    pub ping_interval: Duration,
}

impl MqttSocket {
    pub async fn open(target: &BrokerTarget) -> Result<MqttSocket, BrokerError> {
        // Some older brokers just hang up, as one does that is restarting. That alone must not cost
        // the reason codes of version 5.
        for _ in 0..2 {
            let mut socket = MqttSocket::send_connect(target, Version::V5).await?;
            let Ok(packet) = socket.read().await else {
                clock::sleep(RESTART_PAUSE).await;
                continue;
            };
            // An older broker rejects the connection in its own format, which has no properties.
            if matches!(packet[..], [CONNACK, 2, ..]) || reason_of(&packet)? == UNSUPPORTED_VERSION
            {
                break;
            }
            check_accepted(reason_of(&packet)?)?;
            socket.apply_limits(packet)?;
            return Ok(socket);
        }
        let mut socket = MqttSocket::send_connect(target, Version::V3).await?;
        check_accepted(reason_of(&socket.read().await?)?)?;
        tracing::warn!(
            "an MQTT broker supports only version 3.1.1, so it cannot report events that it discards"
        );
        Ok(socket)
    }

    async fn send_connect(
        target: &BrokerTarget,
        version: Version,
    ) -> Result<MqttSocket, BrokerError> {
        let settings = &target.settings;
        // A broker disconnects the earlier of two clients with the same ID.
        let client_id = format!("{CLIENT_NAME}{:016x}", random::u64());
        let (username, password) = (settings.get("username"), settings.value("password"));
        let mut packet = BytesMut::new();
        if version == Version::V5 {
            let connect = v5::Connect {
                keep_alive: KEEP_ALIVE_SECONDS,
                client_id,
                clean_start: true,
                properties: None,
            };
            let login = username.map(|name| v5::Login::new(name, password));
            connect.write(&None, &login, &mut packet)?;
        } else {
            let mut connect = v3::Connect::new(client_id);
            connect.keep_alive = KEEP_ALIVE_SECONDS;
            connect.login = username.map(|name| v3::Login::new(name, password));
            connect.write(&mut packet)?;
        }
        let mut socket = MqttSocket {
            stream: target.open().await?,
            unread: BytesMut::new(),
            publication: Publication {
                version,
                topic: settings.value("topic").to_owned(),
                qos: settings.value("qos").parse()?,
                max_packet_bytes: None,
            },
            max_pending: u16::MAX.into(),
            ping_interval: Duration::from_secs(KEEP_ALIVE_SECONDS.into()) / 3,
        };
        socket.send(&packet).await?;
        Ok(socket)
    }

    fn apply_limits(&mut self, mut connack: BytesMut) -> Result<(), BrokerError> {
        let v5::Packet::ConnAck(v5::ConnAck {
            properties: Some(limits),
            ..
        }) = v5::Packet::read(&mut connack, None)?
        else {
            return Ok(());
        };
        if let Some(qos) = limits.max_qos.filter(|qos| *qos < self.publication.qos) {
            return Err(format!("the broker allows at most QoS {qos}").into());
        }
        self.publication.max_packet_bytes = limits.max_packet_size;
        if let Some(count @ 1..) = limits.receive_max {
            self.max_pending = count.into();
        }
        if let Some(seconds @ 1..) = limits.server_keep_alive {
            self.ping_interval = self
                .ping_interval
                .min(Duration::from_secs(seconds.into()) / 3);
        }
        Ok(())
    }

    pub async fn publish(&mut self, id: u16, body: Vec<u8>) -> Result<(), BrokerError> {
        let packet = self.publication.packet(id, body)?;
        self.send(&packet).await
    }

    pub async fn release(&mut self, id: u16) -> Result<(), BrokerError> {
        let [high, low] = id.to_be_bytes();
        self.send(&[PUBREL, 2, high, low]).await
    }

    pub async fn ping(&mut self) -> Result<(), BrokerError> {
        self.send(&[PINGREQ, 0]).await
    }

    /// Loses nothing if it is canceled.
    pub async fn reply(&mut self) -> Result<Reply, BrokerError> {
        let packet = self.read().await?;
        Reply::parse(&packet).map_err(|Disconnected(reason)| {
            format!("the broker disconnected with reason {reason:#04x}").into()
        })
    }

    async fn send(&mut self, packet: &[u8]) -> Result<(), BrokerError> {
        self.stream.write_all(packet).await?;
        Ok(self.stream.flush().await?)
    }

    /// Returns a whole packet, which has at least two bytes.
    async fn read(&mut self) -> Result<BytesMut, BrokerError> {
        loop {
            match mqttbytes::check(self.unread.iter(), MAX_INCOMING_BYTES) {
                Ok(header) => return Ok(self.unread.split_to(header.frame_length())),
                Err(mqttbytes::Error::InsufficientBytes(_)) => {}
                Err(error) => return Err(error.into()),
            }
            if self.stream.read_buf(&mut self.unread).await? == 0 {
                return Err(CLOSED.into());
            }
        }
    }
}

fn reason_of(packet: &[u8]) -> Result<u8, BrokerError> {
    connect_reason(packet).ok_or_else(|| "the server is not an MQTT broker".into())
}

/// The codes below 0x80 are those of version 3.1.1.
fn check_accepted(reason: u8) -> Result<(), BrokerError> {
    let why = match reason {
        0 => return Ok(()),
        1 => "it supports neither MQTT 5 nor 3.1.1",
        2 | 0x85 => "the client ID is not allowed",
        3 | 0x88 | 0x89 => "it is unavailable",
        4 | 5 | 0x86 | 0x87 => "not authorized; check the user name and password",
        _ => &format!("reason {reason:#04x}"),
    };
    Err(format!("the broker rejected the connection: {why}").into())
}
