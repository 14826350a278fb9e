//! Decodes a message, limiting its number of fields.
//!
//! An empty item takes two bytes on the wire but over a hundred in memory, so without the limit a
//! 16 MiB message could use a gigabyte.

use std::marker::PhantomData;

use bytes::{Buf, Bytes};
use prost::encoding::{DecodeContext, decode_key, skip_field};
use prost::{DecodeError, Message};
use tonic::Status;
use tonic::codec::{DecodeBuf, Decoder};

/// Maximum number of fields in a message. For comparison, a batch has at most 1000 writes.
const MAX_FIELDS: usize = 10_000;

pub(crate) struct FieldLimitDecoder<M>(PhantomData<M>);

impl<M> Default for FieldLimitDecoder<M> {
    fn default() -> FieldLimitDecoder<M> {
        FieldLimitDecoder(PhantomData)
    }
}

impl<M: Message + Default> Decoder for FieldLimitDecoder<M> {
    type Item = M;
    type Error = Status;

    fn decode(&mut self, source: &mut DecodeBuf<'_>) -> Result<Option<M>, Status> {
        let message = source.copy_to_bytes(source.remaining());
        let unread = |error: DecodeError| Status::invalid_argument(error.to_string());
        if !is_short(message.clone()).map_err(unread)? {
            let what = format!("it has more than {MAX_FIELDS} fields");
            return Err(Status::invalid_argument(what));
        }
        M::decode(message).map(Some).map_err(unread)
    }
}

fn is_short(mut message: Bytes) -> Result<bool, DecodeError> {
    for _ in 0..MAX_FIELDS {
        if !message.has_remaining() {
            return Ok(true);
        }
        let (tag, kind) = decode_key(&mut message)?;
        skip_field(kind, tag, &mut message, DecodeContext::default())?;
    }
    Ok(!message.has_remaining())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use minikv_proto::kv::{BatchRequest, Write};

    use super::*;

    #[test]
    fn message_with_too_many_fields_is_rejected_before_decoding() {
        let with = |items: usize| {
            let request = BatchRequest {
                writes: vec![Write::default(); items],
            };
            is_short(request.encode_to_vec().into())
        };
        assert!(with(MAX_FIELDS).unwrap());
        assert!(!with(MAX_FIELDS + 1).unwrap());
        assert!(is_short(vec![0xff; 8].into()).is_err());
    }
}
