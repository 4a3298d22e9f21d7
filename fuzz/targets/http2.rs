//! HTTP/2's frames, between a socket and hyper.

#![no_main]

#[macro_use]
mod target;

#[path = "../../server/src/serve"]
mod serve {
    #[path = "fuzz/http2.rs"]
    pub(crate) mod body;
    mod gather;
    mod intake;
    mod pings;
    mod probe;
}

target!(serve::body);
