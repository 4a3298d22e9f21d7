//! Checks that no member deletes the last copy of a value. It searches raw bytes, and uses none of the
//! engine's parsers.

use std::collections::BTreeMap;
use std::io::BufRead as _;

use engine::disk::Disk;

use super::files;
use super::ledger::{ID_DIGITS, TAG, key, value};
use crate::world::computer::Computer;

/// The place of an intact value on a disk.
#[derive(Debug, Clone)]
pub(super) struct Location {
    pub(super) id: usize,
    pub(super) file: String,
    pub(super) offset: usize,
}

/// All intact values on `disk`, in any file.
pub(super) fn search(disk: &dyn Disk) -> Vec<Location> {
    let mut found = Vec::new();
    for file in files::names(disk) {
        let bytes = files::read(disk, &file);
        let mut rest = &bytes[..];
        while rest.skip_until(TAG.as_bytes()[0]).is_ok_and(|skipped| skipped > 0) {
            let offset = bytes.len() - rest.len() - 1;
            found.extend(id_at(&bytes[offset..]).map(|id| Location { id, file: file.clone(), offset }));
        }
    }
    found
}

/// One known copy of each value that must survive, with its member. The disks are searched again only when
/// one of these is gone.
#[derive(Debug, Default)]
pub(super) struct Copies(Vec<(usize, Location)>);

impl Copies {
    /// Locates one intact copy of each value in `ids`.
    ///
    /// # Errors
    /// If one of the values is on no disk.
    pub(super) fn find(members: &[Computer], ids: impl IntoIterator<Item = usize>) -> Result<Copies, String> {
        let mut all = BTreeMap::new();
        for (at, member) in members.iter().enumerate() {
            all.extend(search(&*member.disk.contents()).into_iter().map(|copy| (copy.id, (at, copy))));
        }
        let find = |id| {
            all.remove(&id)
                .ok_or_else(|| format!("the last copy of an acknowledged value is gone: {}", key(id)))
        };
        ids.into_iter().map(find).collect::<Result<_, _>>().map(Copies)
    }

    pub(super) fn check(&mut self, members: &[Computer]) -> Result<(), String> {
        if !self.0.iter().all(|(at, copy)| copy.is_intact(&*members[*at].disk.contents())) {
            *self = Copies::find(members, self.0.iter().map(|(_, copy)| copy.id))?;
        }
        Ok(())
    }
}

impl Location {
    fn is_intact(&self, disk: &dyn Disk) -> bool {
        let want = value(self.id).into_bytes();
        let mut found = vec![0; want.len()];
        disk.open(&self.file).and_then(|file| file.read_at(self.offset as u64, &mut found)).is_ok()
            && found == want
    }
}

/// The id of the intact value that `bytes` start with.
fn id_at(bytes: &[u8]) -> Option<usize> {
    let digits = bytes.strip_prefix(TAG.as_bytes())?.get(..ID_DIGITS)?;
    std::str::from_utf8(digits).ok()?.parse().ok().filter(|id| bytes.starts_with(value(*id).as_bytes()))
}
