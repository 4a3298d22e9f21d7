//! Generates messages and the client of etcd's KV service from `proto/`, a copy of the files that the server uses.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed=proto");
    let descriptors = protox::compile(["etcdserverpb/kv.proto"], ["proto"])?;
    let mut messages = prost_build::Config::new();
    messages.bytes(["."]);
    tonic_prost_build::configure()
        .build_server(false)
        .build_transport(false)
        .compile_fds_with_config(descriptors, messages)?;
    Ok(())
}
