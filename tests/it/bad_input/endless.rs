//! Tests that commands stop reading a pipe or a device at a limit, and name that limit.

use crate::support::machine::Machine;

#[test]
fn commands_stop_reading_an_endless_input_at_its_limit() {
    let machine = Machine::agent("m1", &[]);
    for (line, mebibytes) in [
        ("validate /dev/zero", 4),
        ("validate /dev/stdin", 4),
        ("kv put a -", 16),
        ("kv put a @/dev/zero", 16),
        ("config write -", 16),
        ("template -once -config /dev/zero", 16),
        ("template -once -template /dev/zero:out", 16),
        ("kv import -", 256),
        ("operator import /dev/zero", 256),
        ("snapshot inspect /dev/zero", 256),
    ] {
        // The cap of 2 GiB protects the machine if a limit is missing.
        let (code, _, errors) =
            machine.types(&format!("ulimit -d 2097152; cat /dev/zero | corediscover {line}"));
        let limit = format!("the limit is {} bytes", mebibytes << 20);
        assert!(code != 0 && errors.contains(&limit), "{line}: {code} {errors}");
    }
}
