//! Tests that the checker accepts linearizable histories and detects each kind of violation.

use std::fmt::Write as _;

use super::checker::check;
use super::history::{Action, History, Operation, StaleRead, Version};

/// Parses a history with one operation per line: `client begin-end action`. An end of `?` means that there
/// was no response.
///
/// Actions: `put V`, `cas INDEX V yes|no|?`, `delete`, `get V@INDEX`, `get nothing`,
/// `stale SERVER.GENERATION V@INDEX #X-CONSUL-INDEX`.
fn history(text: &str) -> History {
    let mut history = History::default();
    for line in text.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let words: Vec<&str> = line.split_whitespace().collect();
        let client = words[0].parse().unwrap();
        let (begin, end) = words[1].split_once('-').unwrap();
        let (invoked, returned) = (begin.parse().unwrap(), end.parse().ok());
        let number = |word: &str| word.parse::<u64>().unwrap();
        let version = |word: &str| {
            let (value, index) = word.split_once('@')?;
            Some(Version { value: number(value), index: number(index) })
        };
        let action = match &words[2..] {
            ["put", value] => Action::Put(number(value)),
            ["cas", expected, value, done] => Action::Cas {
                expected: number(expected),
                value: number(value),
                done: (*done != "?").then_some(*done == "yes"),
            },
            ["delete"] => Action::Delete,
            ["get", found] => Action::Get(version(found)),
            ["stale", place, found, index] => {
                let (server, life) = place.split_once('.').unwrap();
                history.stale.push(StaleRead {
                    client,
                    server: server.parse().unwrap(),
                    life: number(life),
                    found: version(found),
                    index: number(index.trim_start_matches('#')),
                    returned: returned.unwrap(),
                });
                continue;
            }
            other => panic!("unknown action: {other:?}"),
        };
        history.operations.push(Operation { client, action, invoked, returned });
    }
    history
}

#[track_caller]
fn assert_accepted(text: &str) {
    if let Err(why) = check(&history(text)) {
        panic!("{text}\nis linearizable, but was rejected: {why}");
    }
}

#[track_caller]
fn assert_rejected(text: &str) {
    assert!(check(&history(text)).is_err(), "{text}\nis not linearizable, but was accepted");
}

#[test]
fn checker_accepts_valid_register_histories() {
    assert_accepted("");
    assert_accepted("1 0-1 get nothing");
    // Sequential operations.
    assert_accepted(
        "1 0-1 put 7 \n 1 2-3 get 7@5 \n 1 4-5 cas 5 8 yes \n 1 6-7 get 8@6 \n 1 8-9 delete \n 1 10-11 get nothing",
    );
    // Concurrent writes: either may be last.
    assert_accepted("1 0-10 put 1 \n 2 0-10 put 2 \n 3 11-12 get 1@9");
    assert_accepted("1 0-10 put 1 \n 2 0-10 put 2 \n 3 11-12 get 2@9");
    // A read concurrent with a write may or may not see it; two such reads must be in a possible order.
    assert_accepted("1 0-10 put 1 \n 2 1-2 get nothing \n 3 3-4 get 1@5");
    // Of two concurrent compare-and-sets, one succeeds.
    assert_accepted(
        "1 0-1 put 1 \n 1 2-3 get 1@5 \n 2 4-9 cas 5 2 yes \n 3 4-9 cas 5 3 no \n 1 10-11 get 2@6",
    );
    // Only created if the key does not exist.
    assert_accepted(
        "1 0-1 cas 0 1 yes \n 2 2-3 cas 0 2 no \n 1 4-5 delete \n 2 6-7 cas 0 3 yes \n 2 8-9 get 3@9",
    );
    // The compare-and-set fails because of another write that no read observed.
    assert_accepted("1 0-1 put 1 \n 1 2-3 get 1@5 \n 2 4-? put 2 \n 3 6-7 cas 5 3 no \n 4 8-9 put 4");
    // A concurrent delete and put may be in either order.
    assert_accepted("1 0-1 put 1 \n 2 2-9 delete \n 3 2-9 put 2 \n 4 10-11 get nothing");
    assert_accepted("1 0-1 put 1 \n 2 2-9 delete \n 3 2-9 put 2 \n 4 10-11 get 2@9");
}

#[test]
fn checker_lets_an_unanswered_write_apply_late_or_never() {
    assert_accepted("1 0-? put 1 \n 2 2-3 get nothing \n 2 4-5 get nothing");
    assert_accepted("1 0-? put 1 \n 2 2-3 get nothing \n 2 40-50 get 1@8");
    assert_accepted("1 0-1 put 1 \n 1 2-3 get 1@5 \n 2 4-? cas 5 2 ? \n 3 6-7 get 1@5 \n 3 8-9 get 2@7");
    assert_accepted(
        "1 0-1 put 1 \n 2 2-? delete \n 3 4-5 get 1@5 \n 3 6-7 get nothing \n 3 8-9 put 2 \n 3 10-11 get 2@9",
    );
    // An unanswered compare-and-set whose condition no longer holds has no effect.
    assert_accepted(
        "1 0-1 put 1 \n 1 2-3 get 1@5 \n 2 4-? cas 5 2 ? \n 3 5-6 put 3 \n 3 7-8 get 3@6 \n 3 9-10 get 3@6",
    );
}

#[test]
fn checker_rejects_non_linearizable_reads() {
    // An acknowledged write is lost, or becomes visible too late.
    assert_rejected("1 0-1 put 1 \n 2 2-3 get nothing");
    assert_rejected("1 0-1 put 1 \n 1 2-3 put 2 \n 2 4-5 get 1@5");
    assert_rejected("1 0-1 put 1 \n 1 2-3 put 2 \n 2 4-5 get 2@6 \n 2 6-7 get 1@5");
    // A value disappears again, or a later reader does not see it.
    assert_rejected("1 0-? put 1 \n 2 2-3 get 1@5 \n 2 4-5 get nothing");
    assert_rejected("1 0-20 put 1 \n 2 2-3 get 1@5 \n 3 4-5 get nothing");
    assert_rejected("1 0-1 put 1 \n 2 2-? put 2 \n 3 4-5 get 2@6 \n 3 6-7 get 1@5 \n 3 8-9 get 2@6");
    // A deleted key still exists.
    assert_rejected("1 0-1 put 1 \n 1 2-3 delete \n 2 4-5 get 1@5");
    // A value that was never written, or is written later.
    assert_rejected("1 0-1 get 9@5");
    assert_rejected("1 0-1 get 1@5 \n 2 2-3 put 1");
    // Two readers see concurrent writes in different orders.
    assert_rejected("1 0-9 put 1 \n 2 0-9 put 2 \n 3 10-11 get 1@5 \n 4 12-13 get 2@6");
}

#[test]
fn checker_rejects_non_linearizable_compare_and_sets() {
    // Both succeeded with the same expected index.
    assert_rejected("1 0-1 put 1 \n 1 2-3 get 1@5 \n 2 4-9 cas 5 2 yes \n 3 4-9 cas 5 3 yes");
    assert_rejected("1 0-9 cas 0 1 yes \n 2 0-9 cas 0 2 yes");
    // Failed although its condition held.
    assert_rejected("1 0-1 put 1 \n 1 2-3 get 1@5 \n 1 4-5 cas 5 2 no");
    assert_rejected("1 0-1 cas 0 1 no");
    // Failed, but had an effect.
    assert_rejected("1 0-1 put 1 \n 1 2-3 get 1@5 \n 1 4-5 put 2 \n 2 6-7 cas 5 3 no \n 2 8-9 get 3@9");
    // Succeeded with an outdated index.
    assert_rejected("1 0-1 put 1 \n 1 2-3 get 1@5 \n 1 4-5 put 2 \n 2 6-7 cas 5 3 yes");
    assert_rejected("1 0-1 put 1 \n 1 2-3 get 1@5 \n 1 4-5 delete \n 2 6-7 cas 5 3 yes");
    // Unanswered, and visible although its condition never held.
    assert_rejected("1 0-1 put 1 \n 1 2-3 get 1@5 \n 1 4-5 put 2 \n 2 6-? cas 5 3 ? \n 3 8-9 get 3@9");
}

#[test]
fn checker_rejects_indexes_that_contradict_the_order() {
    assert_rejected("1 0-1 put 1 \n 1 2-3 get 1@5 \n 1 4-5 get 1@6");
    assert_rejected("1 0-1 put 1 \n 1 2-3 get 1@5 \n 1 4-5 put 2 \n 1 6-7 get 2@5");
    assert_rejected("1 0-1 put 1 \n 1 2-3 get 1@5 \n 1 4-5 put 2 \n 1 6-7 get 2@4");
}

#[test]
fn checker_verifies_stale_reads() {
    // Old values are allowed, including from another server or after a restart.
    assert_accepted(
        "1 0-1 put 1 \n 1 2-3 put 2 \n 1 3-4 get 2@6 \n 2 5-6 stale 1.0 1@5 #5 \n 2 7-8 stale 1.0 2@6 #6",
    );
    assert_accepted("1 0-1 put 1 \n 1 2-3 put 2 \n 2 4-5 stale 1.0 2@6 #6 \n 2 6-7 stale 2.0 1@5 #5");
    assert_accepted("1 0-1 put 1 \n 1 2-3 put 2 \n 2 4-5 stale 1.0 2@6 #6 \n 2 6-7 stale 1.1 1@5 #5");
    // Goes backwards at one server without a restart.
    assert_rejected("1 0-1 put 1 \n 1 2-3 put 2 \n 2 4-5 stale 1.0 2@6 #6 \n 2 6-7 stale 1.0 1@5 #6");
    assert_rejected("1 0-1 put 1 \n 1 2-3 put 2 \n 2 4-5 stale 1.0 2@6 #6 \n 2 6-7 stale 1.0 nothing #4");
    // The value was never written, its write failed, or it was written later.
    assert_rejected("2 4-5 stale 1.0 2@6 #6");
    assert_rejected("1 0-1 cas 3 2 no \n 2 4-5 stale 1.0 2@6 #6");
    assert_rejected("1 8-9 put 2 \n 2 4-5 stale 1.0 2@6 #6");
    // Never committed: a value from a stale read must be in the order.
    assert_rejected(
        "1 0-1 put 1 \n 1 2-3 get 1@5 \n 2 4-? cas 5 2 ? \n 1 5-6 put 3 \n 2 7-8 stale 1.0 2@7 #7 \n 1 9-10 get 3@6",
    );
}

#[test]
fn checker_is_fast_with_many_clients_and_unanswered_writes() {
    let mut text = String::new();
    for round in 0..60_u64 {
        let begin = round * 100;
        for client in 1..=8 {
            let value = round * 10 + client;
            writeln!(text, "{client} {}-{} put {value}", begin + client, begin + 60 - client).unwrap();
        }
        if round % 5 == 0 {
            writeln!(text, "9 {}-? put {}", begin + 5, round * 10 + 9).unwrap();
        }
        // The write of a client in the middle of the list is the last to take effect.
        writeln!(text, "10 {}-{} get {}@{}", begin + 70, begin + 80, round * 10 + 4, begin + 60).unwrap();
    }
    assert_accepted(&text);
    let last = "10 6000-6010 get 14@160\n";
    assert_rejected(&(text + last));
}
