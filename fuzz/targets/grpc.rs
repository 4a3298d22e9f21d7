//! What the gRPC front parses by itself.

#![no_main]

#[path = "../../server/src/error.rs"]
mod error;
#[path = "../../server/src/limits.rs"]
mod limits;
#[macro_use]
mod target;

#[path = "../../server/src/api"]
mod api {
    mod nested;

    pub(crate) use nested::NestedTxn;
}

mod pb {
    include!(concat!(env!("OUT_DIR"), "/pb.rs"));
}

#[path = "../../server/src/serve"]
mod serve {
    #[path = "fuzz/grpc.rs"]
    pub(crate) mod body;
    mod deadline;
    mod rows;
    mod tap;
}

target!(serve::body);
