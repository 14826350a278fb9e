//! One record for many keys of a call, as it is kept in memory and in the journal.
//!
//! ```text
//!   {...,"keys":[→"a"→,→"b"→],...}     stands for     {...,"key":"a",...}
//!                                                     {...,"key":"b",...}
//! ```
//! Each arrow is a tab. JSON allows tabs between values but not within strings, so the line is valid
//! JSON, and can be split without parsing it.
//!
//! Always true: a list is expanded on its way into the compressor, which stores the shared fields
//! once. The trail's objects therefore have one line per key, and every release can read them.

use std::io::{self, BufRead, Write};

const START: &[u8] = b",\"keys\":[";

/// Appends the field that lists the keys, of which there must be at least one.
pub(super) fn write(out: &mut Vec<u8>, keys: &[&str]) {
    out.extend_from_slice(START);
    for key in keys {
        out.push(b'\t');
        // Writing into memory does not fail.
        let _ = serde_json::to_writer(&mut *out, key);
        out.extend_from_slice(b"\t,");
    }
    out.pop();
    out.push(b']');
}

/// The text before the list, its items, and the text after it.
fn split(line: &[u8]) -> Option<(&[u8], &[u8], &[u8])> {
    // Much faster than `position`, and most lines have no list.
    if !line.contains(&b'\t') {
        return None;
    }
    let first = line.iter().position(|byte| *byte == b'\t')?;
    let last = line.iter().rposition(|byte| *byte == b'\t')?;
    Some((
        line[..first].strip_suffix(START)?,
        line.get(first + 1..last)?,
        line[last + 1..].strip_prefix(b"]")?,
    ))
}

/// About how many bytes of `line` are repeated for each key.
pub(super) fn shared_len(line: &[u8]) -> usize {
    split(line).map_or(0, |(_, items, _)| line.len() - items.len())
}

/// Writes one line per key, and returns the number of lines.
pub(super) fn expand(mut text: &[u8], out: &mut impl Write) -> io::Result<u64> {
    let mut lines = 0;
    while !text.is_empty() {
        let rest = text;
        let line = &rest[..text.skip_until(b'\n')?];
        let Some((before, items, after)) = split(line) else {
            out.write_all(line)?;
            lines += u64::from(line.ends_with(b"\n"));
            continue;
        };
        for key in items.split(|byte| *byte == b'\t').step_by(2) {
            for part in [before, b",\"key\":", key, after] {
                out.write_all(part)?;
            }
            lines += 1;
        }
    }
    Ok(lines)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::super::batch::{self, ChainLink, Packed};
    use super::super::record::tests::record;
    use super::super::record::{Identity, Lines};

    fn stored(text: &[u8]) -> (u64, String) {
        let packed = Packed::new(text).unwrap();
        let (object, _) = packed.seal(&ChainLink::default());
        (packed.records, batch::lines(&object).unwrap())
    }

    #[test]
    fn list_of_keys_is_stored_like_one_record_per_key() {
        let awkward = ["a", "\t,\t", "\n", ",", "\"]", ",\"keys\":[\t", "ü\\"];
        let (mut anonymous, mut no_bucket) = (record(""), record(""));
        (anonymous.user_identity, anonymous.error_code) =
            (Identity::unproven(None), Some("AccessDenied"));
        no_bucket.request_parameters.bucket_name = "";
        let (mut listed, mut separate) = (Lines::default(), Lines::default());
        for mut record in [record(""), anonymous, no_bucket] {
            for keys in [&awkward[..], &[], &["one"], &["a", ""], &["many"; 200]] {
                listed.add_for_keys(&record, keys);
                for key in keys {
                    record.request_parameters.key = key;
                    separate.add(&record);
                }
            }
        }
        let expected = String::from_utf8(separate.text().to_vec()).unwrap();
        assert!(listed.expanded_len().abs_diff(expected.len()) < expected.len() / 20);
        assert_eq!(listed.records(), separate.records());
        assert_eq!(stored(listed.text()), (separate.records(), expected));
        let first = str::from_utf8(listed.text()).unwrap().lines().next();
        let first: serde_json::Value = serde_json::from_str(first.unwrap()).unwrap();
        assert_eq!(
            first["requestParameters"]["keys"],
            serde_json::json!(awkward)
        );
    }

    /// The format must not change.
    #[test]
    fn journal_with_a_list_stays_readable() {
        let expected = "{\"n\":1,\"key\":\"a\"}\n{\"n\":1,\"key\":\"b\"}\n";
        assert_eq!(
            stored(b"{\"n\":1,\"keys\":[\t\"a\"\t,\t\"b\"\t]}\n"),
            (2, expected.to_owned())
        );
    }
}
