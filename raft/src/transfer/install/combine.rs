//! Reconstructs a log entry that is corrupt on every member, each time in another place.
//!
//! An entry holds a whole batch of values, so all values can be intact somewhere while no copy of their entry
//! is. Each byte is taken from the majority of the copies.
//!
//! INVARIANT: the result matches the checksum in an intact record header of that term and index.

use bytes::Bytes;

/// Reconstructs an entry's body from corrupt `copies` (checksum and body) by a majority vote on each byte.
/// `None` if the result fails the checksum.
pub(super) fn combine(copies: &[(u32, Bytes)]) -> Option<Bytes> {
    let (checksum, first) = copies.first()?;
    // Boyer and Moore's majority vote.
    let vote = |(leader, lead): (u8, usize), byte: &u8| match lead {
        0 => (*byte, 1),
        _ if *byte == leader => (leader, lead + 1),
        _ => (leader, lead - 1),
    };
    let majority = |at: usize| copies.iter().filter_map(|(_, body)| body.get(at)).fold((0, 0), vote).0;
    let body: Bytes = (0..first.len()).map(majority).collect();
    (crc32fast::hash(&body) == *checksum).then_some(body)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_original_is_returned() {
        for (copies, is_restored, why) in [
            (["Xntry", "eXtry", "entXX"], true, "each is corrupt elsewhere"),
            (["Xntry", "Xntry", "entrX"], false, "a majority has the same wrong byte"),
            (["Xntry", "Yntry", "Zntry"], false, "no copy has the first byte"),
        ] {
            let copies = copies.map(|body| (crc32fast::hash(b"entry"), Bytes::from(body)));
            assert_eq!(combine(&copies), is_restored.then(|| Bytes::from("entry")), "{why}");
        }
    }
}
