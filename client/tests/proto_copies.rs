//! `keelson-client` carries copies of the server's .proto files, because a package cannot read files outside itself.

use std::path::{Path, PathBuf};

#[test]
fn the_clients_proto_files_equal_the_servers() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let (copies, originals) = (root.join("keelson-client/proto"), root.join("server/proto"));
    let (mut pending, mut compared) = (vec![PathBuf::new()], 0);
    while let Some(path) = pending.pop() {
        if copies.join(&path).is_dir() {
            pending.extend(
                copies.join(&path).read_dir().unwrap().map(|entry| path.join(entry.unwrap().file_name())),
            );
            continue;
        }
        let [copy, original] =
            [&copies, &originals].map(|directory| std::fs::read(directory.join(&path)).unwrap());
        assert!(copy == original, "run: cp server/proto/{0} keelson-client/proto/{0}", path.display());
        compared += 1;
    }
    assert!(compared > 0, "no files in {}", copies.display());
}
