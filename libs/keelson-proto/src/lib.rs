#![doc = include_str!("../README.md")]
#![allow(missing_docs, clippy::all, reason = "generated; the .proto files carry the texts")]

#[cfg(feature = "client")]
#[macro_use]
mod client;

/// The `.proto` files as an encoded `FileDescriptorSet`, without comments.
#[cfg(feature = "full")]
pub const DESCRIPTORS: &[u8] = include_bytes!("generated/descriptors.bin");

pub mod authpb {
    include!("generated/authpb.rs");
}
pub mod etcdserverpb {
    include!("generated/etcdserverpb.rs");
}
#[cfg(feature = "full")]
pub mod keelsonpb {
    include!("generated/keelsonpb.rs");
}
pub mod mvccpb {
    include!("generated/mvccpb.rs");
}
#[cfg(feature = "full")]
pub mod v3electionpb {
    include!("generated/v3electionpb.rs");
}
#[cfg(feature = "full")]
pub mod v3lockpb {
    include!("generated/v3lockpb.rs");
}

/// The gRPC clients, one module for each package.
#[cfg(feature = "client")]
pub mod rpc {
    pub mod etcdserverpb {
        include!("generated/etcdserverpb_clients.rs");
    }
    #[cfg(feature = "full")]
    pub mod keelsonpb {
        include!("generated/keelsonpb_clients.rs");
    }
    #[cfg(feature = "full")]
    pub mod v3electionpb {
        include!("generated/v3electionpb_clients.rs");
    }
    #[cfg(feature = "full")]
    pub mod v3lockpb {
        include!("generated/v3lockpb_clients.rs");
    }
}
