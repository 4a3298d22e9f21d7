//! Generates the messages of the KV service, as the server's build does.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed=../server/proto");
    let descriptors = protox::compile(["etcdserverpb/kv.proto"], ["../server/proto"])?;
    prost_build::Config::new().bytes(["."]).include_file("pb.rs").compile_fds(descriptors)?;
    Ok(())
}
