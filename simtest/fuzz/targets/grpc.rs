//! What the gRPC front parses by itself.

#![no_main]

#[macro_use]
mod target;

#[path = "../../../server/member/src/api"]
mod api {
    pub(crate) mod deadline;
    pub(crate) mod position;
}

#[path = "../../../server/base/src/protocol"]
mod protocol {
    pub(crate) mod error;
    pub(crate) mod limits;
    pub(crate) mod nested;

    pub(crate) use keelson_proto as pb;
}

#[path = "../../../server/member/src/serve/request"]
mod request {
    #[path = "fuzz.rs"]
    pub(crate) mod body;
    mod linger;
    mod rows;
    mod tap;
}

target!(request::body);
