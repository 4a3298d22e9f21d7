//! HTTP/2's frames, between a socket and hyper.

#![no_main]

#[macro_use]
mod target;

#[path = "../../../server/member/src/serve/connection"]
mod connection {
    #[path = "fuzz.rs"]
    pub(crate) mod body;
    mod buffer;
    mod gather;
    mod intake;
    mod pings;
    mod probe;
    mod pump;
}

target!(connection::body);
