//! Adds entropy tables to the text of a dictionary.
//!
//! Without them zstd builds tables for each value, on both sides. That takes a quarter to two thirds of its time.
//!
//! INVARIANT: the tables are a function of the text. zstd derives them from samples, so it is given synthetic ones:
//! the statistics of real values would tell something about text that only one owner has.

use zstd::zstd_safe::zstd_sys::{ZDICT_finalizeDictionary, ZDICT_isError, ZDICT_params_t};

use super::codec::LEVEL;
use super::dictionary::{COMMON_TEXT_ID, CONTENT_BYTES_MAX};

/// Maximum length of the text, bytes. zstd's header and the tables take up to 256.
pub(super) const TEXT_BYTES_MAX: usize = CONTENT_BYTES_MAX - 256;
const SAMPLES: usize = 32;
const SAMPLE_BYTES: usize = 4096;

/// A zstd dictionary with `text` and tables. `None` if the text is empty, or zstd lacks memory.
pub(super) fn with_tables(text: &[u8]) -> Option<Vec<u8>> {
    assert!(text.len() <= TEXT_BYTES_MAX, "{} bytes of text", text.len());
    if text.is_empty() {
        return None;
    }
    let (samples, lens) = (samples(text), [SAMPLE_BYTES; SAMPLES]);
    let params = ZDICT_params_t { compressionLevel: LEVEL, notificationLevel: 0, dictID: COMMON_TEXT_ID };
    let mut content = vec![0_u8; CONTENT_BYTES_MAX];
    // SAFETY: each pointer is passed with its buffer's length, and `lens` sums to the length of `samples`. zstd keeps no pointer.
    let len = unsafe {
        let len = ZDICT_finalizeDictionary(
            content.as_mut_ptr().cast(),
            content.len(),
            text.as_ptr().cast(),
            text.len(),
            samples.as_ptr().cast(),
            lens.as_ptr(),
            SAMPLES as u32,
            params,
        );
        (ZDICT_isError(len) == 0).then_some(len)
    }?;
    content.truncate(len);
    Some(content)
}

/// Returns [`SAMPLES`] concatenated values that resemble structured objects: stretches of `text` and of the value
/// itself, with names and hexadecimal IDs between them.
fn samples(text: &[u8]) -> Vec<u8> {
    let mut draws = 0_u64;
    let mut below = |bound: usize| {
        draws += 1;
        (xxhash_rust::xxh3::xxh3_64(&draws.to_le_bytes()) % bound as u64) as usize
    };
    let mut samples = Vec::with_capacity(SAMPLES * SAMPLE_BYTES);
    for _ in 0..SAMPLES {
        let mut value = Vec::new();
        while value.len() < SAMPLE_BYTES {
            // Short stretches and gaps are the most frequent.
            let (stretch_max, gap_max) = (4 << below(5), 1 << below(5));
            let source = if below(3) == 0 && !value.is_empty() { &value[..] } else { text };
            let len = source.len().min(6 + below(stretch_max));
            let stretch = source[below(source.len() - len + 1)..][..len].to_vec();
            value.extend(stretch);
            for _ in 0..below(gap_max + 1) {
                let alphabet = if below(2) == 0 { &b"0123456789abcdef"[..] } else { text };
                value.push(alphabet[below(alphabet.len())]);
            }
        }
        samples.extend_from_slice(&value[..SAMPLE_BYTES]);
    }
    samples
}

#[cfg(test)]
mod tests {
    use super::super::codec::{compress, decompress};
    use super::super::dictionary::Dictionary;
    use super::super::examples::{object, random};
    use super::*;

    #[test]
    fn any_text_gets_tables_that_encode_any_value() {
        assert_eq!(with_tables(b""), None);
        for text in [b"a".to_vec(), vec![0; 500], object(1), random(1, TEXT_BYTES_MAX)] {
            let content = with_tables(&text).unwrap();
            assert!(content.len() > text.len() && content.ends_with(&text), "{} bytes of text", text.len());
            let dictionary = Dictionary::decode(&Dictionary::encode(1, 0, b"", &content)).unwrap();
            assert!(!dictionary.may_quote_values());
            for value in [object(2).repeat(2), random(2, 500).repeat(2), random(3, 100_000).repeat(3)] {
                let frame = compress(&value, Some(&dictionary)).unwrap();
                assert_eq!(decompress(&frame, value.len(), Some(&dictionary)).unwrap(), value);
            }
        }
    }
}
