//! A member's disk: a tmpfs of its own, which can be shrunk to what it holds, or a plain directory. Its files
//! can be corrupted.

#![allow(clippy::disallowed_methods, reason = "the files of real programs")]

use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use rand::Rng;
use rand::rngs::StdRng;

use super::plan::pick;
use super::{Result, setup_failed};

/// The size of a disk that is not full. Only what is used takes memory.
const DISK_KIB: u64 = 2 << 20;
/// Parts of the names of the files that a member repairs by itself.
const REPAIRABLE: [&str; 9] =
    [".seg", ".tab", ".run", "MANIFEST-", "CURRENT", "LOG-END", "PEERS", "COMMITTED", "LINEAGE"];

/// Dropping a tmpfs discards its files.
pub(super) struct Disk {
    pub(super) path: PathBuf,
    is_tmpfs: bool,
}

impl Disk {
    pub(super) fn new(path: PathBuf, is_tmpfs: bool) -> Result<Disk> {
        fs::create_dir_all(&path).map_err(|error| setup_failed(path.display(), error))?;
        if is_tmpfs {
            run("mount", &["-t", "tmpfs", "-o", &format!("size={DISK_KIB}k"), "tmpfs"], &path)?;
        }
        Ok(Disk { path, is_tmpfs })
    }

    /// Shrinks the disk until `free_kib` are free, or slightly less if the member writes meanwhile.
    pub(super) fn fill(&self, free_kib: u64) -> Result {
        let shrink = || {
            let used = run("df", &["-k", "--output=used"], &self.path)?;
            let used_kib = used.split_whitespace().last().and_then(|number| number.parse::<u64>().ok());
            self.resize(used_kib.ok_or_else(|| setup_failed("df", &used))? + free_kib)
        };
        // A tmpfs cannot shrink below its contents, which may have grown.
        shrink().or_else(|_| shrink()).or_else(|_| shrink())
    }

    pub(super) fn enlarge(&self) -> Result {
        self.resize(DISK_KIB)
    }

    /// Copies the files of a tmpfs to a directory that outlasts it.
    pub(super) fn keep(&self) -> Result {
        if self.is_tmpfs { copy(&self.path, &self.path.with_extension("kept")) } else { Ok(()) }
    }

    fn resize(&self, kib: u64) -> Result {
        // In a user namespace, the current options name a user that does not exist there.
        run("mount", &["--options-mode=ignore", "-o", &format!("remount,size={kib}k")], &self.path).map(drop)
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        if self.is_tmpfs {
            // If this fails, the disk stays mounted until its mount namespace ends.
            let _ = run("umount", &["--lazy"], &self.path);
        }
    }
}

/// Copies a directory that no process is writing to.
pub(super) fn copy(from: &Path, to: &Path) -> Result {
    run("cp", &["-aT", &from.to_string_lossy()], to).map(drop)
}

pub(super) fn remove(directory: &Path) -> Result {
    fs::remove_dir_all(directory).map_err(|error| setup_failed(directory.display(), error))
}

/// The sorted names in a directory; empty if it cannot be read.
pub(super) fn entries(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let mut names = Vec::from_iter(entries.map(|entry| entry.file_name().to_string_lossy().into_owned()));
    names.sort();
    names
}

/// Flips a bit in a file of the store in `directory`, or truncates or deletes the file. Returns what it did.
pub(super) fn corrupt(directory: &Path, random: &mut StdRng) -> io::Result<String> {
    let (first_kind, which) = (random.random_range(0..REPAIRABLE.len()), random.random::<u32>());
    let (place, how) = (random.random::<u32>(), pick(random, &["flip", "flip", "truncate", "delete"]));
    let names = entries(directory);
    let of_kind = |kind: &&str| Vec::from_iter(names.iter().filter(|name| name.contains(kind)));
    let mut kinds = REPAIRABLE.iter().cycle().skip(first_kind).take(REPAIRABLE.len()).map(of_kind);
    let names = kinds.find(|names| !names.is_empty()).ok_or(io::ErrorKind::NotFound)?;
    let name = names[which as usize % names.len()];

    let path = directory.join(name);
    let file = OpenOptions::new().read(true).write(true).open(&path)?;
    let offset = u64::from(place) % file.metadata()?.len().max(1);
    match how {
        "flip" => {
            let mut byte = [0];
            file.read_at(&mut byte, offset)?;
            file.write_all_at(&[byte[0] ^ 0x10], offset)?;
        }
        "truncate" => file.set_len(offset)?,
        _ => fs::remove_file(&path)?,
    }
    Ok(format!("{how} {name} at {offset}"))
}

fn run(program: &str, arguments: &[&str], path: &Path) -> Result<String> {
    let output = Command::new(program).args(arguments).arg(path).output();
    let output = output.map_err(|error| setup_failed(program, error))?;
    if !output.status.success() {
        return Err(setup_failed(program, String::from_utf8_lossy(&output.stderr)));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
