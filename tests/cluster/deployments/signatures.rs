//! Writes units to the table without a valid signature, with root's token.

use serde_json::{Value, json};

use super::{Workstation, assert_has, main_pid};
use crate::machines::Machine;

fn request(machine: &Machine, request: &Value) -> Value {
    let script = r#"printf %s "$0" | corediscover scheduler request"#;
    serde_json::from_str(&machine.run(&["sh", "-c", script, &request.to_string()])).unwrap()
}

pub(super) fn assert_forgeries_are_refused(operator: &Workstation, machine: &Machine) {
    let stored = || request(machine, &json!({"Units": ["job.service"]}))[0].take();
    operator.write_unit("job", &format!("MachineID={}", machine.machine_id()));
    operator.run("fleetctl submit job");
    let older = stored();
    operator.run("echo '# second version' >>job.service; fleetctl start --replace job");
    let (mut altered, pid) = (stored(), main_pid(machine, "job").unwrap());
    altered["Text"] = altered["Text"].as_str().unwrap().replace("sleep infinity", "touch /run/forged").into();
    let mut unsigned = altered.clone();
    unsigned["Signature"] = "".into();
    for (unit, reason) in
        [(older, "is older than"), (altered, "it was altered"), (unsigned, "it is not signed")]
    {
        request(
            machine,
            &json!({"Changes": [{"Put": {"Unit": unit, "Desired": "launched", "Replaces": stored()["Version"]}}]}),
        );
        let listed =
            machine.until(&["sh", "-c", "corediscover fleet list-units 2>&1"], |text| text.contains(reason));
        assert_has(&listed, "\trefused\n");
    }
    assert_has(&machine.run(&["sh", "-c", "! corediscover doctor"]), "refuses job.service");
    assert_eq!(main_pid(machine, "job"), Some(pid));
    machine.run(&["test", "!", "-e", "/run/forged"]);
    assert_has(&machine.run(&["sh", "-c", "! runuser -u nobody corediscover fleet stop job 2>&1"]), "403");
}
