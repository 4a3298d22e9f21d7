//! Selects small tables to merge. Frequent flushes of ascending keys yield tables that overlap no other, so
//! no other merge rewrites them.

use crate::table::choice::Job;
use crate::table::levels::{BOTTOM, Levels};

/// Minimum number of adjacent small tables that are worth a merge. Together they must fill at most half a
/// table.
const ADJACENT_MIN: usize = 8;

/// A merge of adjacent small tables within their level, if one is due.
pub(crate) fn small_tables(
    levels: &Levels,
    table_bytes: u64,
    is_usable: &dyn Fn(&Job) -> bool,
) -> Option<Job> {
    let job = |level: u8, start: usize| {
        let (rest, mut bytes) = (&levels.level(level)[start..], 0);
        let fitting = rest.iter().take_while(|table| {
            bytes += table.record().len;
            bytes <= table_bytes / 2
        });
        let count = fitting.count();
        (count >= ADJACENT_MIN).then(|| Job { rows: vec![rest[..count].to_vec()], level })
    };
    (1..=BOTTOM).find_map(|level| {
        (0..levels.level(level).len()).filter_map(|start| job(level, start)).find(is_usable)
    })
}
