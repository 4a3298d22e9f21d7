//! Re-exports the protobuf messages of `keelson-proto`, one module for each package, and generates their gRPC
//! server types.

#![allow(missing_docs, clippy::all, reason = "generated; the .proto files carry the texts")]

pub use keelson_proto::{DESCRIPTORS, authpb, mvccpb};

pub mod etcdserverpb {
    pub use keelson_proto::etcdserverpb::*;

    use crate::protocol::codec::CountingCodec as ServerCodec;

    keelson_proto::servers!(etcdserverpb);
}

pub mod keelsonpb {
    pub use keelson_proto::keelsonpb::*;

    use crate::protocol::codec::CountingCodec as ServerCodec;

    keelson_proto::servers!(keelsonpb);
}

pub mod v3electionpb {
    pub use keelson_proto::v3electionpb::*;

    use crate::protocol::codec::CountingCodec as ServerCodec;

    keelson_proto::servers!(v3electionpb);
}

pub mod v3lockpb {
    pub use keelson_proto::v3lockpb::*;

    use crate::protocol::codec::CountingCodec as ServerCodec;

    keelson_proto::servers!(v3lockpb);
}
