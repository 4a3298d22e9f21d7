//! What the gRPC front parses by itself.

#![no_main]

#[macro_use]
mod target;

#[path = "../../../server/src/api"]
mod api {
    pub(crate) mod deadline;
    mod nested;
    pub(crate) mod position;

    pub(crate) use nested::NestedTxn;
}

#[path = "../../../server/src/protocol"]
mod protocol {
    pub(crate) mod error;
    pub(crate) mod limits;

    pub(crate) use keelson_proto as pb;
}

#[path = "../../../server/src/serve/request"]
mod request {
    #[path = "fuzz.rs"]
    pub(crate) mod body;
    mod linger;
    mod rows;
    mod tap;
}

target!(request::body);
