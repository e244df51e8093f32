//! Runs the KV examples of docs/kv.md on a secured agent.

use crate::manual;
use crate::services_manual::{adapt, run, secured_agent};

#[test]
fn root_writes_reads_and_deletes_an_entry() {
    let machine = secured_agent();
    let [put, get, list, delete] = manual::lines("Reading and writing KV entries");
    run(&machine, &put);
    assert_eq!(run(&machine, &get), "live\n");
    assert_eq!(run(&machine, &list), "app/mode:live\n");
    run(&machine, &delete);
    let (code, _, errors) = machine.types(&adapt(&machine, &get));
    assert!(code == 1 && errors.contains("No key exists"), "{errors}");
}

#[test]
fn a_programs_token_writes_only_under_its_prefix() {
    let machine = secured_agent();
    let [policy, token, put, get] = manual::lines("Giving a program access to KV entries");
    run(&machine, &format!("{policy}; {token}; {put}"));
    assert_eq!(run(&machine, &get), "test");
    let (code, _, errors) = machine.types(&put.replace("app/mode", "other/mode"));
    assert!(code == 1 && errors.contains("403"), "{errors}");
}
