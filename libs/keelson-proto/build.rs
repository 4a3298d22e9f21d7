//! Generates Rust from `proto/`: messages, clients, servers, and the descriptors that the JSON gateway uses.
//!
//! protox parses the files, so no `protoc` is needed. `bytes` fields become `Bytes`: decoding copies no keys
//! or values.

use std::error::Error;
use std::fmt::Write as _;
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
const PACKAGES_WITH_SERVICES: [&str; 4] = ["etcdserverpb", "keelsonpb", "v3electionpb", "v3lockpb"];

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
        std::fs::write(out.join("servers.rs"), servers_macro(&out.join("servers"), descriptors)?)?;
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

/// The source of `servers!`. tonic hard-codes the codec in a server, and Keelson's is defined in a crate
/// above this one.
fn servers_macro(directory: &Path, descriptors: FileDescriptorSet) -> Result<String, Box<dyn Error>> {
    let servers = services(directory)?.build_client(false).codec_path("super::ServerCodec");
    servers.compile_fds(without_handwritten_methods(descriptors))?;
    let mut source = "\
        /// Expands to the service traits and servers of a package: `servers!(etcdserverpb)`.\n\
        ///\n\
        /// The calling crate must depend on `tonic`, and the calling module must have a `tonic::codec::Codec` named `ServerCodec`.\n\
        /// `Watch`, `KV.Range` and `KV.RangeStream` are left out: Keelson encodes their responses itself.\n\
        #[macro_export]\n\
        macro_rules! servers {\n"
        .to_owned();
    for package in PACKAGES_WITH_SERVICES {
        let code = std::fs::read_to_string(directory.join(format!("{package}.rs")))?;
        writeln!(source, "({package}) => {{\n{}\n}};", code.replace("crate::", "$crate::"))?;
    }
    Ok(source + "}\n")
}

fn without_comments(mut descriptors: FileDescriptorSet) -> FileDescriptorSet {
    descriptors.file.iter_mut().for_each(|file| file.source_code_info = None);
    descriptors
}

/// The server encodes range responses in chunks, and watch responses from parts that many of them share.
fn without_handwritten_methods(mut descriptors: FileDescriptorSet) -> FileDescriptorSet {
    for file in &mut descriptors.file {
        file.service.retain(|service| service.name() != "Watch");
        for service in file.service.iter_mut().filter(|service| service.name() == "KV") {
            service.method.retain(|method| !matches!(method.name(), "Range" | "RangeStream"));
        }
    }
    descriptors
}
