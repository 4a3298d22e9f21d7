//! Frames and hellos for [`crate::golden`].

use bytes::{Buf as _, Bytes};
use engine::log::GroupId;
use futures_util::FutureExt as _;

use super::frame::{Frame, Incoming, Outgoing};
use super::hello::{Hello, Refused};
use crate::golden::Codec;
use crate::types::codec;

pub(crate) fn codecs() -> Vec<Codec> {
    vec![
        Codec::new::<(u64, u8, Bytes)>("Frame", encode_frame, decode_frame),
        Codec::new::<(Hello, Vec<String>)>("HELLO", |(hello, urls)| hello.encode(&urls), codec::decode),
        Codec::postcard::<GroupId>("HELLO.group"),
        Codec::postcard::<Result<u64, Refused>>("HELLO.response"),
        Codec::postcard::<Vec<u64>>("CANCEL"),
        Codec::postcard::<()>("CANCEL.response"),
        Codec::postcard::<Refused>("Refused"),
    ]
}

fn encode_frame((id, kind, body): (u64, u8, Bytes)) -> Vec<u8> {
    let mut outgoing = Outgoing::default();
    outgoing.push(id, kind, &[body]);
    outgoing.seal();
    outgoing.copy_to_bytes(outgoing.remaining()).into()
}

fn decode_frame(bytes: &[u8]) -> Option<(u64, u8, Bytes)> {
    let Frame { id, kind, body } = Incoming::new(bytes).next().now_or_never()?.ok()?;
    Some((id, kind, body))
}
