//! File names in a backup directory, and the validation of those that an endpoint or a catalogue supplies.
//!
//! [`check_name`] keeps a name inside the directory. The rules here also keep it from replacing the
//! catalogue, the lock or an unrelated file there.

use std::collections::BTreeSet;

use engine::disk::check_name;

use super::catalogue::Increment;

/// Suffix of a catalogue entry.
pub(super) const ENDING: &str = ".backup";
/// Suffix of a file that is being copied.
pub(super) const PART: &str = ".part";
/// Suffix of an encrypted file.
pub(super) const AGE: &str = ".age";
/// Suffix of a [`receipt`] for a verified file.
pub(super) const RECEIPT: &str = ".verified";
/// Prefix of an encrypted backup's entry. It sorts after any timestamp, which keeps release 26b16b3 from
/// pruning the entry as unreadable.
pub(super) const ENCRYPTED: &str = "encrypted-";
/// A follower's sign of life.
pub(super) const FOLLOWER: &str = "follower.backup";
/// Prefix of an increment.
pub(super) const INCREMENT: &str = "log-";
/// The time format in file names.
pub(super) const TIME: &str = "%Y%m%dT%H%M%S%.3fZ";
/// Number of decimal digits of a checkpoint's serial in a file name.
pub(super) const SERIAL_DIGITS: usize = 10;
/// Longest name of a member's file, bytes; leaves room for a time before it and [`PART`] after it.
const MEMBER_NAME_BYTES_MAX: usize = 200;

/// A file of a backup, as an endpoint or a catalogue describes it.
pub(super) struct Listed<'a> {
    /// Its name on the member.
    pub(super) name: &'a str,
    /// Its name in the backup directory.
    pub(super) stored: &'a str,
    pub(super) bytes: u64,
}

/// Validates the file list of one backup.
///
/// # Errors
/// The first problem, with the escaped name.
pub(super) fn validate<'a>(files: impl IntoIterator<Item = Listed<'a>>) -> Result<(), String> {
    validate_with(files, |name, stored| is_content(stored) || own_suffix(stored) == Some(name))
}

/// Validates the file list of an encrypted backup, whose stored names end in `.age`; see [`validate`].
pub(super) fn validate_encrypted<'a>(files: impl IntoIterator<Item = Listed<'a>>) -> Result<(), String> {
    validate_with(files, |name, stored| {
        content_id(stored).is_some() || stored.strip_suffix(AGE).and_then(own_suffix) == Some(name)
    })
}

fn validate_with<'a>(
    files: impl IntoIterator<Item = Listed<'a>>,
    fits: fn(&str, &str) -> bool,
) -> Result<(), String> {
    let (mut names, mut stored_names, mut total) = (BTreeSet::new(), BTreeSet::new(), 0u64);
    for Listed { name, stored, bytes } in files {
        check_name(name).and_then(|()| check_name(stored)).map_err(|error| error.to_string())?;
        if !is_member_name(name) {
            return Err(format!("invalid file name {name:?}: not a store file"));
        }
        if !fits(name, stored) {
            return Err(format!("invalid file name {stored:?}: not a backup file"));
        }
        if !names.insert(name) || !stored_names.insert(stored) {
            return Err(format!("file {name:?} is listed twice"));
        }
        total = total.checked_add(bytes).ok_or_else(|| format!("file {name:?} has an invalid size"))?;
    }
    Ok(())
}

/// Whether these are the names in a data directory of Keelson or etcd.
pub(super) fn is_data_directory(names: &[String]) -> bool {
    names.iter().any(|name| name == "CURRENT" || name == "member")
}

/// Whether a file name belongs to a backup; all other files are foreign.
pub(super) fn is_ours(name: &str) -> bool {
    let whole = name.strip_suffix(PART).unwrap_or(name);
    is_content(whole)
        || is_own(whole)
        || is_increment(whole)
        || content_id(whole).is_some()
        || parse_receipt(whole).is_some()
}

/// Whether a file that no backup lists may be removed. Stricter than [`is_ours`]: in a name of the form
/// `TIME-NAME`, `NAME` must be a known store file. No backup lists an increment, so those are left alone.
pub(super) fn is_removable(name: &str) -> bool {
    let whole = name.strip_suffix(PART).unwrap_or(name);
    let Some(file) = own_suffix(whole) else { return is_ours(name) && !is_increment(whole) };
    let file = file.strip_suffix(AGE).unwrap_or(file);
    match file.strip_prefix("set").and_then(|rest| rest.split_once('-')) {
        Some((set, file)) => set.parse::<u32>().is_ok() && raft::is_store_file(file),
        None => raft::is_store_file(file),
    }
}

/// Whether `name` is that of a complete increment.
pub(super) fn is_increment(name: &str) -> bool {
    Increment::parse(name).is_some()
}

/// Whether `name` is the entry or a file of an encrypted backup.
pub(super) fn is_encrypted(name: &str) -> bool {
    name.starts_with(ENCRYPTED) || name.contains(AGE)
}

/// Extracts the content ID from `ID-TIME.age`, the name of a shared encrypted file.
pub(super) fn content_id(name: &str) -> Option<&str> {
    let (id, time) = name.strip_suffix(AGE)?.split_once('-')?;
    (id.len() == 32 && id.bytes().all(|byte| byte.is_ascii_hexdigit()) && is_time(time)).then_some(id)
}

/// The name of a receipt: an empty file whose name records the length and checksum of a shared encrypted
/// file, until a catalogue entry lists that file.
pub(super) fn receipt(stored: &str, bytes: u64, crc: u32) -> String {
    format!("{stored}.{bytes}.{crc:08x}{RECEIPT}")
}

/// The inverse of [`receipt`]. It also accepts the receipts of release 26ac069.
pub(super) fn parse_receipt(name: &str) -> Option<(&str, u64, u32)> {
    let (rest, crc) = name.strip_suffix(RECEIPT).or(name.strip_suffix(".sum"))?.rsplit_once('.')?;
    let (stored, bytes) = rest.rsplit_once('.')?;
    content_id(stored)?;
    Some((stored, bytes.parse().ok()?, u32::from_str_radix(crc, 16).ok()?))
}

/// The parts before and after the serial in the name of a zeroed copy of the shared file `content`. The serial
/// continues the file's number, which is padded to ten digits.
pub(super) fn around_serial(content: &str) -> Option<(String, String)> {
    let (id, rest) = content.split_once('-')?;
    let (number, kind) = rest.split_once('.')?;
    Some((format!("{id}-{number:0>10}"), format!(".{kind}")))
}

/// Whether `name` is that of a file that belongs to a single backup, and is not shared.
pub(super) fn is_own(name: &str) -> bool {
    own_suffix(name).is_some()
}

/// Whether a name is that of a catalogue entry, complete or being written.
pub(super) fn is_entry(name: &str) -> bool {
    let name = name.strip_prefix(ENCRYPTED).unwrap_or(name);
    name.strip_suffix(".new").unwrap_or(name).strip_suffix(ENDING).is_some_and(is_time)
}

/// Whether a name is that of a file which backups share: `CHECKSUM-NUMBER.tab` or `.run`, or
/// `INCARNATION-NUMBER.seg`.
fn is_content(name: &str) -> bool {
    let Some((id, rest)) = name.split_once('-') else { return false };
    let (id_like, number) = match rest.split_once('.') {
        Some((number, "tab" | "run")) => ("ffffffff", number),
        Some((number, "seg")) => ("ffffffffffffffff", number),
        _ => return false,
    };
    is_like(id, id_like)
        && (8..=20).contains(&number.len())
        && number.bytes().all(|byte| byte.is_ascii_digit())
}

/// Extracts `NAME` from `TIME-NAME`, the stored name of a file that is not shared.
fn own_suffix(name: &str) -> Option<&str> {
    name.split_once('-').filter(|(time, _)| is_time(time)).map(|(_, suffix)| suffix)
}

/// Whether `name` is acceptable for a member's file. It is not checked against a list of known files, so that
/// a newer member with another kind of file can still be backed up.
fn is_member_name(name: &str) -> bool {
    name.len() <= MEMBER_NAME_BYTES_MAX
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
        && !name.ends_with(ENDING)
        && !name.ends_with(PART)
        && !name.contains(AGE)
}

/// Whether `text` has the format [`TIME`].
fn is_time(text: &str) -> bool {
    is_like(text, "00000000T000000.000Z")
}

/// Whether `text` matches the pattern `like`, in which `0` is any digit and `f` any hexadecimal digit.
fn is_like(text: &str, like: &str) -> bool {
    let fits = |(byte, like): (u8, u8)| match like {
        b'0' => byte.is_ascii_digit(),
        b'f' => byte.is_ascii_hexdigit(),
        _ => byte == like,
    };
    text.len() == like.len() && text.bytes().zip(like.bytes()).all(fits)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_list_is_validated() {
        const TABLE: &str = "0badcafe-00000012.tab";
        const OWN: &str = "20270101T010352.123Z-CURRENT";
        let long = "x".repeat(MEMBER_NAME_BYTES_MAX + 1);
        for (files, want, why) in [
            (vec![("00000012.tab", TABLE, 1), ("CURRENT", OWN, 1)], None, "shared and own"),
            (vec![("123456789.run", "0badcafe-123456789.run", 1)], None, "numbers outgrow eight digits"),
            (vec![("../a", TABLE, 1)], Some("slash"), "a path as the member's name"),
            (vec![("a", "../a", 1)], Some("slash"), "a path as the stored name"),
            (vec![("", TABLE, 1)], Some("empty"), "no name"),
            (vec![("a\nb", TABLE, 1)], Some("\"a\\nb\""), "control characters are escaped"),
            (vec![(&long, TABLE, 1)], Some("not a store file"), "too long"),
            (vec![("a.backup", TABLE, 1)], Some("not a store file"), "it would be read as a catalogue entry"),
            (vec![("a.part", TABLE, 1)], Some("not a store file"), "it would collide with a partial copy"),
            (vec![("a", "LOCK", 1)], Some("not a backup file"), "the lock"),
            (vec![("a", "20270101T010352.123Z.backup", 1)], Some("not a backup file"), "a catalogue entry"),
            (vec![("a", OWN, 1)], Some("not a backup file"), "the own name of another file"),
            (vec![("CURRENT", TABLE, 1), ("CURRENT", OWN, 1)], Some("twice"), "one name, two files"),
            (vec![("a", TABLE, 1), ("b", TABLE, 1)], Some("twice"), "two names, one file"),
            (vec![("a", TABLE, u64::MAX), ("CURRENT", OWN, 1)], Some("size"), "the total overflows"),
        ] {
            let got =
                validate(files.iter().map(|&(name, stored, bytes)| Listed { name, stored, bytes })).err();
            assert_eq!(got.is_some(), want.is_some(), "{why}: {got:?}");
            assert!(got.iter().zip(want).all(|(got, want)| got.contains(want)), "{why}: {got:?}");
        }
    }
}
