//! Reads an MQTT broker's acknowledgements. Pure.
//!
//! The library cannot do this, because it fails on reason codes that Mosquitto sends. The fuzz
//! targets also compile this file, so it uses only the standard library.
//!
//! Elsewhere: splitting the stream into packets (`mqtt_socket`).

pub const CONNACK: u8 = 0x20;
const PUBACK: u8 = 0x40;
const PUBREC: u8 = 0x50;
const PUBCOMP: u8 = 0x70;
const DISCONNECT: u8 = 0xe0;

/// In MQTT 3.1.1, every reason is 0.
#[derive(PartialEq, Eq, Debug)]
pub enum Reply {
    /// The first of the two acknowledgements of QoS 2.
    Received {
        id: u16,
        reason: u8,
    },
    Completed {
        id: u16,
        reason: u8,
    },
    Other,
}

/// The broker is closing the connection, with this reason code.
#[derive(PartialEq, Eq, Debug)]
pub struct Disconnected(pub u8);

impl Reply {
    pub fn parse(packet: &[u8]) -> Result<Reply, Disconnected> {
        let body = body_of(packet);
        let (id, reason) = match *body {
            [high, low] => (u16::from_be_bytes([high, low]), 0),
            [high, low, reason, ..] => (u16::from_be_bytes([high, low]), reason),
            // No message has this ID.
            _ => (0, 0),
        };
        match packet.first().copied() {
            Some(PUBREC) => Ok(Reply::Received { id, reason }),
            Some(PUBACK | PUBCOMP) => Ok(Reply::Completed { id, reason }),
            Some(DISCONNECT) => Err(Disconnected(body.first().copied().unwrap_or(0))),
            _ => Ok(Reply::Other),
        }
    }
}

/// The code in the response to CONNECT. `None` for any other packet.
pub fn connect_reason(packet: &[u8]) -> Option<u8> {
    match (packet.first(), body_of(packet)) {
        (Some(&CONNACK), [_, reason, ..]) => Some(*reason),
        _ => None,
    }
}

/// What follows a packet's type and length. The last byte of the length has no high bit.
fn body_of(packet: &[u8]) -> &[u8] {
    let last = packet.iter().skip(1).position(|byte| *byte < 0x80);
    last.map_or(&[], |last| &packet[last + 2..])
}
