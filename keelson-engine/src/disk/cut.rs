//! A disk for crash tests. Before and after random operations, it captures the contents that a power failure
//! could leave.

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

pub(crate) use super::memory::Dice;
use super::{Disk, File, MemoryDisk};

/// A crash image: the disk contents that a power failure could leave.
#[derive(Debug)]
pub(crate) struct Image {
    pub(crate) disk: MemoryDisk,
    /// The test's count of acknowledged operations at the time of the crash.
    pub(crate) acked: u64,
    /// The operation at which the image was taken.
    pub(crate) operation: String,
    /// The directory's path, if it was created from the original disk.
    pub(crate) path: Option<PathBuf>,
    /// Whether the disk had unsynced bytes.
    pub(crate) at_stake: bool,
}

/// A disk that captures crash images.
#[derive(Debug, Clone)]
pub(crate) struct CutDisk {
    memory: MemoryDisk,
    cuts: Arc<Mutex<Cuts>>,
    /// The directory's path, if it was created from another disk.
    path: Option<PathBuf>,
}

#[derive(Debug)]
struct Cuts {
    dice: Dice,
    acked: u64,
    images: Vec<Image>,
}

impl CutDisk {
    /// Captures images of `memory` at random points, determined by `seed`.
    pub(crate) fn new(memory: MemoryDisk, seed: u64) -> Self {
        let cuts = Cuts { dice: Dice(seed), acked: 0, images: Vec::new() };
        CutDisk { memory, cuts: Arc::new(Mutex::new(cuts)), path: None }
    }

    /// Sets the count of acknowledged operations that later images record. The test defines its unit.
    pub(crate) fn acknowledge(&self, acked: u64) {
        self.cuts.lock().acked = acked;
    }

    /// The images since the last call.
    pub(crate) fn take_images(&self) -> Vec<Image> {
        std::mem::take(&mut self.cuts.lock().images)
    }

    /// Captures an image with some probability.
    fn cut(&self, operation: &str, name: &str) {
        let mut cuts = self.cuts.lock();
        // Most operations are on the log, so the rarer ones are sampled more often.
        let every = if name.ends_with(".seg") || name == "LOG-END" { 8 } else { 3 };
        if cuts.dice.below(every) > 0 {
            return;
        }
        let disk = self.memory.crash(cuts.dice.below(u64::MAX));
        let (acked, at_stake) = (cuts.acked, self.memory.unsynced_bytes() > 0);
        let (operation, path) = (format!("{operation} {name}"), self.path.clone());
        cuts.images.push(Image { disk, acked, operation, path, at_stake });
    }

    fn around<T>(&self, operation: &str, name: &str, run: impl FnOnce() -> T) -> T {
        self.cut(&format!("before {operation}"), name);
        let result = run();
        self.cut(&format!("after {operation}"), name);
        result
    }

    fn file(&self, name: &str, file: Arc<dyn File>) -> Arc<dyn File> {
        Arc::new(CutFile { disk: self.clone(), name: name.to_owned(), file })
    }
}

impl Disk for CutDisk {
    fn create(&self, name: &str) -> io::Result<Arc<dyn File>> {
        Ok(self.file(name, self.around("create", name, || self.memory.create(name))?))
    }
    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        Ok(self.file(name, self.memory.open(name)?))
    }
    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.around("rename", to, || self.memory.rename(from, to))
    }
    fn remove(&self, name: &str) -> io::Result<()> {
        self.around("remove", name, || self.memory.remove(name))
    }
    fn list(&self) -> io::Result<Vec<String>> {
        self.memory.list()
    }
    fn sync_dir(&self) -> io::Result<()> {
        self.around("sync", "directory", || self.memory.sync_dir())
    }
    fn free_bytes(&self) -> io::Result<u64> {
        self.memory.free_bytes()
    }
    fn make_directory(&self, path: &Path) -> io::Result<Arc<dyn Disk>> {
        self.memory.make_directory(path)?;
        let memory = self.memory.directory(path).expect("it was just made");
        Ok(Arc::new(CutDisk { memory, cuts: Arc::clone(&self.cuts), path: Some(path.to_owned()) }))
    }
    fn link(&self, name: &str, path: &Path) -> io::Result<()> {
        self.around("link", name, || self.memory.link(name, path))
    }
}

#[derive(Debug)]
struct CutFile {
    disk: CutDisk,
    name: String,
    file: Arc<dyn File>,
}

impl File for CutFile {
    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<()> {
        self.file.read_at(offset, buf)
    }
    fn write_at(&self, offset: u64, parts: &[IoSlice<'_>]) -> io::Result<()> {
        let result = self.file.write_at(offset, parts);
        self.disk.cut("after write", &self.name);
        result
    }
    fn sync(&self) -> io::Result<()> {
        self.disk.around("sync", &self.name, || self.file.sync())
    }
    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }
    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }
}
