//! Compares two texts. The output has the format of `diff -u`, so that `patch` can read it.

/// Unchanged lines to show before and after a change.
const CONTEXT: usize = 3;
/// Most cells of the table by which two texts are compared: 16 MiB.
const CELLS_MAX: usize = 4 << 20;

/// Whether a line is in both texts, or only in one.
#[derive(Clone, Copy, PartialEq)]
enum Side {
    Same,
    Old,
    New,
}

/// The difference between `old` and `new`; empty if they are equal.
pub fn unified(old_name: &str, old: &str, new_name: &str, new: &str) -> String {
    let (old, new): (Vec<&str>, Vec<&str>) = (old.lines().collect(), new.lines().collect());
    let script = script(&old, &new);
    let mut text = String::new();
    let (mut old_at, mut new_at, mut start) = (0, 0, 0);
    while let Some(change) = (start..script.len()).find(|&at| script[at] != Side::Same) {
        let first = change.saturating_sub(CONTEXT).max(start);
        // Two changes are in one hunk if the unchanged lines between them would all be shown anyway.
        let mut end = change;
        while let Some(next) = (end..script.len()).find(|&at| script[at] != Side::Same) {
            if next - end > 2 * CONTEXT {
                break;
            }
            end = next + 1;
        }
        let last = (end + CONTEXT).min(script.len());
        old_at += first - start;
        new_at += first - start;
        let hunk = &script[first..last];
        let old_lines = hunk.iter().filter(|side| **side != Side::New).count();
        let new_lines = hunk.iter().filter(|side| **side != Side::Old).count();
        if text.is_empty() {
            text = format!("--- {old_name}\n+++ {new_name}\n");
        }
        let place = |at: usize, count: usize| format!("{},{count}", if count == 0 { at } else { at + 1 });
        text.extend(["@@ -", &place(old_at, old_lines), " +", &place(new_at, new_lines), " @@\n"]);
        for side in hunk {
            let (mark, line) = match side {
                Side::Same => (' ', old[old_at]),
                Side::Old => ('-', old[old_at]),
                Side::New => ('+', new[new_at]),
            };
            old_at += usize::from(*side != Side::New);
            new_at += usize::from(*side != Side::Old);
            text.push(mark);
            text.push_str(line);
            text.push('\n');
        }
        start = last;
    }
    text
}

/// The smallest set of changes, from the longest common subsequence. Its table grows with the product of both lengths; where
/// that is too much, all lines from the first difference to the last one count as replaced.
fn script(old: &[&str], new: &[&str]) -> Vec<Side> {
    let begin = old.iter().zip(new).take_while(|(old, new)| old == new).count();
    let (old, new) = (&old[begin..], &new[begin..]);
    let mut script = vec![Side::Same; begin];
    if old.len().saturating_mul(new.len()) > CELLS_MAX {
        let ends = old.iter().rev().zip(new.iter().rev());
        let end = ends.take_while(|(old, new)| old == new).count();
        let parts = [(Side::Old, old.len() - end), (Side::New, new.len() - end), (Side::Same, end)];
        script.extend(parts.into_iter().flat_map(|(side, count)| std::iter::repeat_n(side, count)));
        return script;
    }
    let width = new.len() + 1;
    let mut common = vec![0_u32; (old.len() + 1) * width];
    for at in (0..old.len()).rev() {
        for other in (0..new.len()).rev() {
            common[at * width + other] = if old[at] == new[other] {
                common[(at + 1) * width + other + 1] + 1
            } else {
                common[(at + 1) * width + other].max(common[at * width + other + 1])
            };
        }
    }
    let (mut at, mut other) = (0, 0);
    while at < old.len() || other < new.len() {
        if at < old.len() && other < new.len() && old[at] == new[other] {
            script.push(Side::Same);
            at += 1;
            other += 1;
        } else if other == new.len()
            || (at < old.len() && common[(at + 1) * width + other] >= common[at * width + other + 1])
        {
            script.push(Side::Old);
            at += 1;
        } else {
            script.push(Side::New);
            other += 1;
        }
    }
    script
}

#[cfg(test)]
mod tests {
    use super::unified;

    #[test]
    fn equal_texts_have_no_difference() {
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
    fn long_texts_are_compared_by_their_first_and_last_difference() {
        let old: String = (1..=9000).map(|n| format!("{n}\n")).collect();
        let new = old.replacen("\n4\n", "\nfour\n", 1).replacen("\n8997\n", "\nlast\n", 1);
        let text = unified("a", &old, "b", &new);
        assert!(
            text.starts_with("--- a\n+++ b\n@@ -1,9000 +1,9000 @@\n 1\n 2\n 3\n-4\n-5\n"),
            "{}",
            &text[..60]
        );
        assert!(text.ends_with("+8996\n+last\n 8998\n 8999\n 9000\n"));
    }
}
