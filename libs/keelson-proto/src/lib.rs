#![doc = include_str!("../README.md")]
#![allow(missing_docs, clippy::all, reason = "generated; the .proto files carry the texts")]

/// The `.proto` files as an encoded `FileDescriptorSet`, without comments.
#[cfg(feature = "full")]
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

#[cfg(feature = "full")]
pub mod authpb {
    include!(concat!(env!("OUT_DIR"), "/authpb.rs"));
}
pub mod etcdserverpb {
    include!(concat!(env!("OUT_DIR"), "/etcdserverpb.rs"));
}
#[cfg(feature = "full")]
pub mod keelsonpb {
    include!(concat!(env!("OUT_DIR"), "/keelsonpb.rs"));
}
pub mod mvccpb {
    include!(concat!(env!("OUT_DIR"), "/mvccpb.rs"));
}
#[cfg(feature = "full")]
pub mod v3electionpb {
    include!(concat!(env!("OUT_DIR"), "/v3electionpb.rs"));
}
#[cfg(feature = "full")]
pub mod v3lockpb {
    include!(concat!(env!("OUT_DIR"), "/v3lockpb.rs"));
}

/// The gRPC clients, one module for each package.
#[cfg(feature = "client")]
pub mod rpc {
    pub mod etcdserverpb {
        include!(concat!(env!("OUT_DIR"), "/clients/etcdserverpb.rs"));
    }
    #[cfg(feature = "full")]
    pub mod keelsonpb {
        include!(concat!(env!("OUT_DIR"), "/clients/keelsonpb.rs"));
    }
    #[cfg(feature = "full")]
    pub mod v3electionpb {
        include!(concat!(env!("OUT_DIR"), "/clients/v3electionpb.rs"));
    }
    #[cfg(feature = "full")]
    pub mod v3lockpb {
        include!(concat!(env!("OUT_DIR"), "/clients/v3lockpb.rs"));
    }
}

/// The server of `keelsonpb.Backups`, for mocks. Keelson itself uses no generated server.
#[cfg(feature = "full")]
pub mod mock {
    include!(concat!(env!("OUT_DIR"), "/servers/keelsonpb.rs"));
}
