//! Computes a line diff of two strings in the format of `diff -u`, so that `patch` can read it.

use std::ops::Range;

use similar::{Algorithm, DiffOp, DiffTag, capture_diff_slices, group_diff_ops};

/// Unchanged lines to show before and after a change.
const CONTEXT: usize = 3;

/// The difference between `old` and `new`, ignoring line endings; empty if their lines are equal.
pub fn unified(old_name: &str, old: &str, new_name: &str, new: &str) -> String {
    let [old, new] = [old, new].map(|text| text.lines().flat_map(|line| [line, "\n"]).collect::<String>());
    String::from_utf8_lossy(&unified_exact(old_name, old.as_bytes(), new_name, new.as_bytes())).into_owned()
}

/// The difference between `old` and `new`; empty only if they are equal byte for byte.
pub fn unified_exact(old_name: &str, old: &[u8], new_name: &str, new: &[u8]) -> Vec<u8> {
    let [old, new] = [old, new].map(|text| text.split_inclusive(|byte| *byte == b'\n').collect::<Vec<_>>());
    // Like Git, `Myers` limits its search according to the input size and then settles for a diff that is not
    // minimal. It therefore needs no deadline, which would require reading the clock. `RawMyers` and `Lcs`
    // have no such limit.
    let hunks = group_diff_ops(capture_diff_slices(Algorithm::Myers, &old, &new), CONTEXT);
    if hunks.is_empty() {
        return Vec::new();
    }
    // The formatter of `similar` omits a line count of 1 from a hunk header, but this output always includes
    // it.
    let mut text = format!("--- {old_name}\n+++ {new_name}\n").into_bytes();
    for hunk in &hunks {
        let (old_range, new_range) = (range(hunk, DiffOp::old_range), range(hunk, DiffOp::new_range));
        text.extend(format!("@@ -{old_range} +{new_range} @@\n").bytes());
        for (tag, old_lines, new_lines) in hunk.iter().map(DiffOp::as_tag_tuple) {
            if tag == DiffTag::Equal {
                push_lines(&mut text, b' ', &old[old_lines]);
            } else {
                push_lines(&mut text, b'-', &old[old_lines]);
                push_lines(&mut text, b'+', &new[new_lines]);
            }
        }
    }
    text
}

/// One side of a hunk header, as `first line,count`. An empty range names the line before it.
fn range(hunk: &[DiffOp], side: fn(&DiffOp) -> Range<usize>) -> String {
    // Only a hunk at the start of the input begins without context.
    let start = hunk.first().filter(|op| op.tag() == DiffTag::Equal).map_or(0, |op| side(op).start);
    let count: usize = hunk.iter().map(|op| side(op).len()).sum();
    format!("{},{count}", start + usize::from(count > 0))
}

fn push_lines(text: &mut Vec<u8>, mark: u8, lines: &[&[u8]]) {
    for &line in lines {
        text.push(mark);
        text.extend_from_slice(line);
        if !line.ends_with(b"\n") {
            text.extend_from_slice(b"\n\\ No newline at end of file\n");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::unified;

    #[test]
    fn equal_inputs_have_an_empty_diff() {
        assert_eq!(unified("a", "1\n2\n", "b", "1\n2\n"), "");
        assert_eq!(unified("a", "", "b", ""), "");
    }

    #[test]
    fn changes_have_three_lines_of_context_and_distant_ones_get_their_own_hunk() {
        let old: String = (1..=20).map(|n| format!("{n}\n")).collect();
        let new = old.replace("\n5\n", "\nfive\n").replace("\n19\n", "\n");
        assert_eq!(
            unified("a", &old, "b", &new),
            "--- a\n+++ b\n@@ -2,7 +2,7 @@\n 2\n 3\n 4\n-5\n+five\n 6\n 7\n 8\n@@ -16,5 +16,4 @@\n 16\n 17\n 18\n-19\n 20\n"
        );
        assert_eq!(unified("a", "", "b", "x\n"), "--- a\n+++ b\n@@ -0,0 +1,1 @@\n+x\n");
    }

    #[test]
    fn long_inputs_show_only_the_changed_lines() {
        let old: String = (1..=9000).map(|n| format!("{n}\n")).collect();
        let new = old.replacen("\n4\n", "\nfour\n", 1).replacen("\n8997\n", "\nlast\n", 1);
        assert_eq!(
            unified("a", &old, "b", &new),
            "--- a\n+++ b\n@@ -1,7 +1,7 @@\n 1\n 2\n 3\n-4\n+four\n 5\n 6\n 7\n\
             @@ -8994,7 +8994,7 @@\n 8994\n 8995\n 8996\n-8997\n+last\n 8998\n 8999\n 9000\n"
        );
    }

    #[test]
    fn line_endings_are_not_a_difference() {
        assert_eq!(unified("a", "1\r\n2\r\n", "b", "1\n2"), "");
    }

    #[test]
    fn applying_the_diff_of_repetitive_inputs_gives_the_new_input() {
        for length in [1_usize, 10, 100, 3000] {
            let old: String = (0..length).map(|n| format!("{}\n", n * n % 7)).collect();
            let new: String = (1..=length).map(|n| format!("{}\n", n * n % 11)).collect();
            let (mut rest, mut patched) = (old.lines(), Vec::new());
            let diff = unified("a", &old, "b", &new);
            for line in diff.lines().skip(2) {
                match line.split_at(1) {
                    ("@", header) => {
                        let start: usize = header.split(['+', ',']).nth(2).unwrap().parse().unwrap();
                        let unchanged = start - 1 - patched.len();
                        patched.extend(rest.by_ref().take(unchanged));
                    }
                    ("+", added) => patched.push(added),
                    (mark, expected) => {
                        assert_eq!(rest.next(), Some(expected));
                        patched.extend((mark == " ").then_some(expected));
                    }
                }
            }
            patched.extend(rest);
            assert_eq!(patched, new.lines().collect::<Vec<_>>());
        }
    }
}
