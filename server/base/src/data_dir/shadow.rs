//! Opens the store of a stopped member for a tool that must not change it.

use std::error::Error;

use engine::disk::{Disk, ShadowDisk};

use super::{IDENTITY, JOINING, MANIFEST_POINTER};

/// Returns a view of the complete store in `disk`, whose writes go to memory.
pub fn shadow(disk: &dyn Disk) -> Result<ShadowDisk, Box<dyn Error>> {
    super::swap::check_finished(disk)?;
    let mut names = disk.list()?;
    let has = |file: &str| names.iter().any(|name| name == file);
    if has(JOINING) {
        return Err(
            "its member had not finished copying the store from a peer; use another member's directory"
                .into(),
        );
    }
    // Without CURRENT it could open as a new store.
    if let Some(file) = [IDENTITY, MANIFEST_POINTER].into_iter().find(|file| !has(file)) {
        return Err(format!("it has no file {file}; specify the --data-dir of a Keelson member").into());
    }
    names.retain(|name| raft::is_store_file(name));
    let mut files = Vec::new();
    for name in names {
        let file = disk.open(&name).map_err(|error| format!("{name}: {error}"))?;
        files.push((name, file));
    }
    Ok(ShadowDisk::new(files)?)
}
