//! Checks docs/templates.md by running the first example and parsing the example configuration.

use corediscover_host::files::{MODE_PUBLIC, write_atomic};

use super::Fixture;
use crate::manual;
use crate::services_manual::{await_output, run, secured_agent};

#[test]
fn documented_template_renders_a_service_and_a_kv_entry_on_a_secured_agent() {
    let machine = secured_agent();
    run(&machine, "sudo corediscover services register -name web -port 8080");
    await_output(&machine, "corediscover catalog services", "web");
    let template = format!("{}\n", manual::block("Rendering a file", "text").trim_end());
    write_atomic(&machine.home().join("web.ctmpl"), template.as_bytes(), MODE_PUBLIC).unwrap();
    let [put, render, show] = manual::lines("Rendering a file");
    run(&machine, &put);
    run(&machine, &render);
    assert_eq!(run(&machine, &show), format!("maxconn 200\nserver m1 {}:8080\n", machine.address));
}

#[test]
fn documented_example_configuration_is_valid() {
    let fixture = Fixture::new();
    let example = manual::block("Reloading a program after a change", "hcl");
    fixture.write("haproxy.hcl", &example.replace("/etc/corediscover/", ""));
    fixture.write("haproxy.ctmpl", "maxconn {{ key \"limits/web\" }}\n");
    assert_eq!(fixture.run(&["-parse-only", "-config", "haproxy.hcl"]), (0, String::new(), String::new()));
}
