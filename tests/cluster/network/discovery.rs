//! Health checks, templates and the proxy with the addresses of containers.

use super::container::{Container, WHO};
use super::workload::Workload;
use super::{API, DEFAULT};
use crate::host::Host;

pub(super) fn uses_container_addresses(workload: &Workload<'_>) {
    let [one, two, three] = workload.hosts;
    let options =
        "-e SERVICE_TAGS=urlprefix-site.example/ -e SERVICE_CHECK_HTTP=/health -e SERVICE_CHECK_INTERVAL=1s";
    let site = Container::run(two, "site", DEFAULT, options);
    let endpoint = format!("{}:80", site.address(DEFAULT));
    until_check_is(three, "passing");
    until_template_renders(three, "site", &endpoint);
    until_template_renders(three, "web", &format!("{}:80", workload.web.address(DEFAULT)));
    // A container on Docker's default bridge is still registered with its published port.
    until_template_renders(three, "plain", &format!("{}:8081", one.address()));
    for proxy in [two, three] {
        proxy_serves_only_tagged_containers(proxy);
    }
    site.until_fetches_by_name(&workload.web, DEFAULT);
    site.until_fetches(&workload.published_port(), &workload.web);

    site.shell("mv /www/health /www/moved");
    until_check_is(three, "critical");
    site.remove();
}

#[track_caller]
fn until_check_is(host: &dyn Host, status: &str) {
    host.shell_until(&format!("curl -fsS {API}/health/checks/site"), &|response| {
        serde_json::from_str::<serde_json::Value>(response).unwrap()[0]["Status"] == status
    });
}

#[track_caller]
fn until_template_renders(host: &dyn Host, service: &str, endpoint: &str) {
    let template = r#"{{ range service (env "NAME") }}{{ .Address }}:{{ .Port }}{{ end }}"#;
    let render = format!(
        "cd /root && echo '{template}' >in && NAME={service} corediscover template -once -template in:out && cat out"
    );
    host.shell_until(&render, &|rendered| rendered == endpoint);
}

fn proxy_serves_only_tagged_containers(proxy: &dyn Host) {
    let request = |name: &str| {
        format!("curl -sS -m 10 -w '%{{http_code}}' -H 'Host: {name}.example' http://127.0.0.1{WHO}")
    };
    for name in ["site", "plain"] {
        proxy
            .shell_until(&request(name), &|response| response.starts_with(name) && response.ends_with("200"));
    }
    // These services were registered before `site`, so the proxy has already seen them.
    for name in ["web", "db"] {
        let response = proxy.shell(&request(name));
        assert!(response.ends_with("404"), "{} has a route to {name}: {response}", proxy.name());
    }
}
