//! Formats rows as a text table with aligned columns.

/// Formats a header and rows, with each column as wide as its widest cell.
pub(super) fn table<const N: usize>(head: [&str; N], rows: impl Iterator<Item = [String; N]>) -> String {
    let all: Vec<[String; N]> = std::iter::once(head.map(str::to_owned)).chain(rows).collect();
    let widths: [usize; N] =
        std::array::from_fn(|column| all.iter().map(|row| row[column].chars().count()).max().unwrap_or(0));
    let line = |row: &[String; N]| {
        let words = row.iter().zip(widths).map(|(word, width)| format!("{word:width$}"));
        format!("{}\n", words.collect::<Vec<_>>().join("  ").trim_end())
    };
    all.iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_as_wide_as_their_widest_word() {
        let rows = [["a", "1"], ["long", ""]].map(|row| row.map(str::to_owned));
        assert_eq!(table(["KEY", "N"], rows.into_iter()), "KEY   N\na     1\nlong\n");
    }
}
