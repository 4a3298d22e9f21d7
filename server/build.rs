//! Generates Rust from `proto/`: messages, servers and clients, and the descriptors by which the JSON gateway reads and writes them.
//!
//! protox parses, so nobody needs a `protoc`. `bytes` fields become `Bytes`: keys and values are not copied
//! on their way in.
//!
//! Also records the commit that the binary reports.

use std::path::{Path, PathBuf};
use std::process::Command;

use protox::prost::Message as _;
use protox::prost_reflect::prost_types::FileDescriptorSet;

/// Every file; those that others import come along by themselves.
const FILES: [&str; 9] = [
    "etcdserverpb/kv.proto",
    "etcdserverpb/watch.proto",
    "etcdserverpb/lease.proto",
    "etcdserverpb/cluster.proto",
    "etcdserverpb/maintenance.proto",
    "etcdserverpb/auth.proto",
    "v3lockpb.proto",
    "v3electionpb.proto",
    "keelson.proto",
];

/// Packages and the module of the crate that holds each.
const PACKAGES: [&str; 6] = ["authpb", "etcdserverpb", "keelsonpb", "mvccpb", "v3electionpb", "v3lockpb"];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed=proto");
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    std::fs::write(out.join("commit"), commit())?;
    let mut compiler = protox::Compiler::new(["proto"])?;
    compiler.include_imports(true).include_source_info(true).open_files(FILES)?;
    let descriptors = compiler.file_descriptor_set();
    std::fs::write(out.join("descriptors.bin"), without_comments(descriptors.clone()).encode_to_vec())?;

    let mut messages = prost_build::Config::new();
    messages.bytes(["."]);
    tonic_prost_build::configure()
        .build_client(false)
        .build_transport(false)
        .codec_path("crate::api::codec::CountingCodec")
        .compile_fds_with_config(generated(descriptors.clone()), messages)?;

    let clients = out.join("clients");
    std::fs::create_dir_all(&clients)?;
    let mut clients =
        tonic_prost_build::configure().build_server(false).build_transport(false).out_dir(clients);
    for package in PACKAGES {
        clients = clients.extern_path(format!(".{package}"), format!("crate::pb::{package}"));
    }
    clients.compile_fds(descriptors)?;
    Ok(())
}

/// `KEELSON_BUILD_COMMIT` if set. Otherwise only release builds ask git: following it rebuilds the crate after every commit.
fn commit() -> String {
    println!("cargo::rerun-if-env-changed=KEELSON_BUILD_COMMIT");
    if let Some(commit) = std::env::var("KEELSON_BUILD_COMMIT").ok().filter(|commit| !commit.is_empty()) {
        return commit;
    }
    if std::env::var("OPT_LEVEL").as_deref() != Ok("3") {
        return "dev".to_owned();
    }
    git_commit().unwrap_or_else(|| "unknown".to_owned())
}

fn git_commit() -> Option<String> {
    let git = |args: &[&str]| {
        let output = Command::new("git").args(args).output().ok().filter(|output| output.status.success())?;
        Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
    };
    // An unpacked archive may lie inside an unrelated repository.
    git(&["ls-files", "--error-unmatch", "build.rs"])?;
    let branch = git(&["symbolic-ref", "--quiet", "HEAD"]);
    for name in ["HEAD", "logs/HEAD"].into_iter().chain(branch.as_deref()) {
        // Cargo would take a missing file for a change at every build.
        if let Some(path) = git(&["rev-parse", "--git-path", name]).filter(|path| Path::new(path).exists()) {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    git(&["rev-parse", "--short=12", "HEAD"])
}

/// What the program needs to know of messages while it runs.
fn without_comments(mut descriptors: FileDescriptorSet) -> FileDescriptorSet {
    descriptors.file.iter_mut().for_each(|file| file.source_code_info = None);
    descriptors
}

/// What is served by generated code. Ranges and `Watch` are not: their answers are put on the wire by the crate itself,
/// those piece by piece, these with parts that many answers share.
fn generated(mut descriptors: FileDescriptorSet) -> FileDescriptorSet {
    for file in &mut descriptors.file {
        file.service.retain(|service| service.name() != "Watch");
        for service in file.service.iter_mut().filter(|service| service.name() == "KV") {
            service.method.retain(|method| !matches!(method.name(), "Range" | "RangeStream"));
        }
    }
    descriptors
}
