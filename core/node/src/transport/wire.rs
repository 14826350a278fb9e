//! How requests and responses are encoded, and which lane carries them. Pure.

use bytes::Bytes;
use minikv_base::buffers;
use minikv_base::env::net::{NotSent, TrafficClass};
use minikv_proto::drive::FragmentFile;
use minikv_proto::drive::drive_request::What as DriveWhat;
use minikv_proto::peer::{self, message::Content, peer_request, reply};
use minikv_proto::{backup, control};
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint};

use super::window::{Resource, Transfer};

/// The longest frame. A request for one does not say how long it is.
const FRAME_BYTES: usize = 1 << 20;
/// A transfer counts as at least this long, so that a window also limits the number of requests.
const MIN_TRANSFER_BYTES: usize = 32 << 10;
pub(super) const LONG_BYTES: usize = 16 << 10;
/// A request for more keys or ranges than this has a long response, which must not delay entries.
const MAX_SHORT_LOOKUPS: usize = 16;

#[derive(Clone)]
pub(super) enum Request {
    Peer(peer_request::What),
    Control(control::request::What),
}

impl Request {
    /// The request in `message`, of which `what` is already decoded. `None` if it comes from a newer
    /// build.
    pub(super) fn from_wire(what: Option<peer_request::What>, message: Bytes) -> Option<Request> {
        let control = || control::Envelope::decode(message).ok()?.request?.what;
        what.map(Request::Peer)
            .or_else(|| control().map(Request::Control))
    }

    /// The content of the `peer::PeerRequest`, and the envelope that follows the message.
    pub(super) fn into_wire(self) -> (Option<peer_request::What>, Option<Box<control::Envelope>>) {
        match self {
            Request::Peer(what) => (Some(what), None),
            Request::Control(what) => {
                let envelope = control::Envelope {
                    request: Some(control::Request { what: Some(what) }),
                    response: None,
                };
                (None, Some(Box::new(envelope)))
            }
        }
    }

    /// The lane of the request and its response, unless they are short (`lane_by_length`).
    pub(super) fn lane(&self) -> TrafficClass {
        use control::request::What;
        match self {
            Request::Peer(what) => lane_of(what),
            Request::Control(What::Append(_) | What::List(_)) => TrafficClass::Bulk,
            Request::Control(_) => TrafficClass::Urgent,
        }
    }

    /// The lane whose traffic extends the timeout. Requests without data keep a fixed one, because they
    /// are cheap to repeat, and some compare clocks or must arrive in time.
    pub(super) fn delayed_by(&self) -> TrafficClass {
        match (self, self.lane()) {
            (
                Request::Peer(
                    peer_request::What::Append(_)
                    | peer_request::What::Propose(_)
                    | peer_request::What::Rows(_),
                ),
                lane,
            )
            | (_, lane @ TrafficClass::Bulk) => lane,
            _ => TrafficClass::Urgent,
        }
    }

    /// Whether the handler can be canceled at any point.
    pub(super) fn is_read_only(&self) -> bool {
        match self {
            Request::Peer(what) => only_looks_up(what),
            Request::Control(what) => matches!(what, control::request::What::List(_)),
        }
    }

    /// The object data that the request moves, if any.
    pub(super) fn transfer(&self) -> Option<Transfer> {
        let drive = |file: &Option<FragmentFile>| file.as_ref().map_or(0, |file| file.drive);
        let (resource, bytes) = match self {
            Request::Peer(peer_request::What::StoreFrame(frame)) => {
                (Resource::FrameWrites, frame.bytes.len())
            }
            // Also for a part of a frame, because the peer may have to read or send all of it.
            Request::Peer(peer_request::What::FetchFrame(_)) => (Resource::FrameReads, FRAME_BYTES),
            Request::Peer(peer_request::What::FetchPayload(fetch)) => {
                (Resource::PayloadReads, fetch.piece?.len as usize)
            }
            Request::Peer(peer_request::What::Drive(asked)) => match asked.what.as_ref()? {
                DriveWhat::Read(read) => {
                    (Resource::DriveReads(drive(&read.file)), read.len as usize)
                }
                DriveWhat::Write(piece) => {
                    (Resource::DriveWrites(drive(&piece.file)), piece.bytes.len())
                }
                _ => return None,
            },
            Request::Control(control::request::What::Append(piece)) => {
                (Resource::DriveWrites(drive(&piece.file)), piece.bytes.len())
            }
            _ => return None,
        };
        let bytes = bytes.max(MIN_TRANSFER_BYTES);
        Some(Transfer { resource, bytes })
    }
}

pub(super) enum Response {
    Peer(reply::What),
    Control(control::response::What),
}

impl Response {
    pub(super) fn from_wire(what: Option<reply::What>, message: Bytes) -> Option<Response> {
        let control = || control::Envelope::decode(message).ok()?.response?.what;
        what.map(Response::Peer)
            .or_else(|| control().map(Response::Control))
    }

    pub(super) fn into_wire(self) -> (Option<reply::What>, Option<Box<control::Envelope>>) {
        match self {
            Response::Peer(what) => (Some(what), None),
            Response::Control(what) => {
                let envelope = control::Envelope {
                    request: None,
                    response: Some(control::Response { what: Some(what) }),
                };
                (None, Some(Box::new(envelope)))
            }
        }
    }
}

pub(super) fn encode(
    message: &peer::Message,
    envelope: Option<&control::Envelope>,
) -> Result<Bytes, NotSent> {
    let len = message.encoded_len() + envelope.map_or(0, Message::encoded_len);
    if len < buffers::MIN_POOLED_MESSAGE && envelope.is_none() {
        return Ok(message.encode_to_vec().into());
    }
    let mut buffer = buffers::for_message(len);
    let mut rest = &mut buffer[..];
    message.encode(&mut rest).map_err(|_| NotSent::TooLong)?;
    if let Some(envelope) = envelope {
        envelope.encode(&mut rest).map_err(|_| NotSent::TooLong)?;
    }
    Ok(buffer.into())
}

/// Encodes a request to store a frame, without copying the frame. Returns the bytes that precede the
/// frame, and the frame. `None` for any other message.
///
/// The request is encoded twice: without the frame, and then with nothing else. Protobuf merges the two.
pub(super) fn encode_frame(message: &mut peer::Message) -> Option<(Bytes, Bytes)> {
    /// The numbers of `StoreFrame.bytes`, `PeerRequest.store_frame` and `Message.request`.
    const FIELDS: [u32; 3] = [2, 20, 8];
    let frame = std::mem::take(frame_in(message)?);
    let mut head = message.encode_to_vec();
    *frame_in(message)? = frame.clone();
    let start = head.len();
    for field in FIELDS {
        let nested = head.len() - start;
        encode_key(field, WireType::LengthDelimited, &mut head);
        encode_varint((nested + frame.len()) as u64, &mut head);
        // A field's header precedes those of the fields within it.
        head[start..].rotate_left(nested);
    }
    Some((head.into(), frame))
}

fn frame_in(message: &mut peer::Message) -> Option<&mut Bytes> {
    match &mut message.content {
        Some(Content::Request(peer::PeerRequest {
            what: Some(peer_request::What::StoreFrame(frame)),
            ..
        })) => Some(&mut frame.bytes),
        _ => None,
    }
}

/// Decodes a message as its receiver does, and encodes it as its sender does, for the fuzzer. `None`
/// if it is invalid or unknown.
pub fn reencode_message(bytes: Bytes) -> Option<Bytes> {
    let mut message = peer::Message::decode(bytes.clone()).ok()?;
    let envelope: Option<Box<control::Envelope>>;
    match message.content.as_mut()? {
        Content::Request(peer::PeerRequest { what, .. }) => {
            (*what, envelope) = Request::from_wire(what.take(), bytes)?.into_wire();
        }
        Content::Reply(peer::Reply { what }) => {
            (*what, envelope) = Response::from_wire(what.take(), bytes)?.into_wire();
        }
    }
    match encode_frame(&mut message) {
        Some((head, frame)) => Some([&head[..], &frame[..]].concat().into()),
        None => encode(&message, envelope.as_deref()).ok(),
    }
}

/// Requests for data, acknowledgments and small objects do not wait behind large transfers, and votes do not
/// wait behind long messages.
pub(super) fn lane_by_length(lane: TrafficClass, len: usize) -> TrafficClass {
    match lane {
        TrafficClass::Bulk if len < LONG_BYTES => TrafficClass::Log,
        TrafficClass::Urgent if len >= LONG_BYTES => TrafficClass::Log,
        _ => lane,
    }
}

fn lane_of(what: &peer_request::What) -> TrafficClass {
    use peer_request::What;
    match what {
        What::Vote(_) | What::PreVote(_) | What::Transfer(_) => TrafficClass::Urgent,
        What::Boot(_) | What::Greet(_) | What::Report(_) => TrafficClass::Urgent,
        What::Heartbeat(_) | What::ReadTerms(_) => TrafficClass::Urgent,
        What::Append(append) if append.entries.is_empty() => TrafficClass::Urgent,
        // These have fixed timeouts, so they must not wait behind the entries for a node that is catching up.
        What::Directory(_)
        | What::Touch(_)
        | What::ReadIndex(_)
        | What::Leading(_)
        | What::HandOver(_) => TrafficClass::Urgent,
        What::Host(_)
        | What::Install(_)
        | What::Confirm(_)
        | What::Members(_)
        | What::BringBack(_) => TrafficClass::Urgent,
        What::StoreFrame(_) | What::FetchFrame(_) | What::FetchPayload(_) => TrafficClass::Bulk,
        What::Piece(_) | What::Payloads(_) => TrafficClass::Bulk,
        // Only long reads continue in a held view.
        What::Rows(rows)
            if rows.moment != 0 || rows.gets.len() + rows.scans.len() > MAX_SHORT_LOOKUPS =>
        {
            TrafficClass::Bulk
        }
        What::Drive(asked) => match asked.what {
            Some(
                DriveWhat::Read(_)
                | DriveWhat::ReadTrailer(_)
                | DriveWhat::Write(_)
                | DriveWhat::List(_),
            ) => TrafficClass::Bulk,
            Some(DriveWhat::Report(_)) => TrafficClass::Urgent,
            _ => TrafficClass::Log,
        },
        What::Backup(asked)
            if matches!(asked.what, Some(backup::backup_request::What::Read(_))) =>
        {
            TrafficClass::Bulk
        }
        _ => TrafficClass::Log,
    }
}

fn only_looks_up(what: &peer_request::What) -> bool {
    use peer_request::What;
    if let What::Drive(asked) = what {
        return matches!(
            asked.what,
            Some(DriveWhat::Read(_) | DriveWhat::ReadTrailer(_))
        );
    }
    matches!(
        what,
        What::ReadIndex(_)
            | What::ReadTerms(_)
            | What::FetchFrame(_)
            | What::FetchPayload(_)
            | What::Piece(_)
            | What::Payloads(_)
            | What::Rows(_)
    )
}
