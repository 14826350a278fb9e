//! Decodes backup requests and encodes their responses.
//!
//! prost's functions are generic, so the admin API would compile them without optimization.

use bytes::Bytes;
use minikv_proto::backup::{Answer, Read};
use minikv_proto::standby::{Compare, Difference};
use prost::{DecodeError, Message};

pub fn decode_read(body: Bytes) -> Result<Read, DecodeError> {
    Read::decode(body)
}

pub fn encode_answer(answer: &Answer) -> Vec<u8> {
    answer.encode_to_vec()
}

pub fn decode_compare(body: Bytes) -> Result<Compare, DecodeError> {
    Compare::decode(body)
}

pub fn encode_difference(difference: &Difference) -> Vec<u8> {
    difference.encode_to_vec()
}
