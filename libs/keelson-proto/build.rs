//! Generates Rust from `proto/`: messages, clients, and the descriptors that the JSON gateway uses.
//!
//! protox parses the files, so no `protoc` is needed. `bytes` fields become `Bytes`: decoding copies no keys
//! or values.

use std::error::Error;
use std::path::{Path, PathBuf};

use protox::prost::Message as _;
use protox::prost_reflect::prost_types::FileDescriptorSet;
use tonic_prost_build::Builder;

/// The files with services, KV first. Their imports are compiled with them.
const FILES: [&str; 13] = [
    "etcdserverpb/kv.proto",
    "etcdserverpb/watch.proto",
    "etcdserverpb/lease.proto",
    "etcdserverpb/cluster.proto",
    "etcdserverpb/maintenance.proto",
    "etcdserverpb/auth.proto",
    "v3lockpb.proto",
    "v3electionpb.proto",
    "keelson.proto",
    "sets.proto",
    "keelson_backup_reports.proto",
    "keelson_space.proto",
    "keelson_activity.proto",
];

/// Each package is a module of this crate.
const PACKAGES: [&str; 6] = ["authpb", "etcdserverpb", "keelsonpb", "mvccpb", "v3electionpb", "v3lockpb"];

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=proto");
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    let files = if cfg!(feature = "full") { &FILES[..] } else { &FILES[..1] };
    let descriptors = protox::compile(files, ["proto"])?;
    prost_build::Config::new().bytes(["."]).compile_fds(descriptors.clone())?;
    if cfg!(feature = "client") {
        services(&out.join("clients"))?.build_server(false).compile_fds(descriptors.clone())?;
    }
    if cfg!(feature = "full") {
        std::fs::write(out.join("descriptors.bin"), without_comments(descriptors.clone()).encode_to_vec())?;
        let mut backups = descriptors;
        backups.file.iter_mut().for_each(|file| file.service.retain(|service| service.name() == "Backups"));
        services(&out.join("servers"))?.build_client(false).compile_fds(backups)?;
    }
    Ok(())
}

/// A generator that writes services alone into `directory`; they refer to this crate's messages.
fn services(directory: &Path) -> std::io::Result<Builder> {
    std::fs::create_dir_all(directory)?;
    let mut builder = tonic_prost_build::configure().build_transport(false).out_dir(directory);
    for package in PACKAGES {
        builder = builder.extern_path(format!(".{package}"), format!("crate::{package}"));
    }
    Ok(builder)
}

fn without_comments(mut descriptors: FileDescriptorSet) -> FileDescriptorSet {
    descriptors.file.iter_mut().for_each(|file| file.source_code_info = None);
    descriptors
}
