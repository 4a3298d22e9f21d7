//! The bodies of the fuzz targets that need this module's private parts; see [`crate::fuzz`].

mod grpc;
mod http2;

use crate::fuzz::mutate;

#[test]
fn mutated_http2_frames_pass_unchanged() {
    mutate::run(2000, &http2::seeds(), http2::check);
}

#[test]
fn mutated_grpc_bodies_read_as_with_prost() {
    mutate::run(3000, &grpc::seeds(), grpc::check);
}
