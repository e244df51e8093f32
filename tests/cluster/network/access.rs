//! In secure mode, only a caller with a token can read or change the topology.

use serde_json::json;

use super::container::IMAGE;
use super::status::topology;
use super::{API, DEFAULT, SHOP};
use crate::host::Host;

const AS_NOBODY: &str = "setpriv --reuid=65534 --regid=65534 --clear-groups";
/// Lends the machine's curl to a container.
const MOUNTS: &str = "-v /usr:/usr:ro -v /usr/lib:/lib:ro -v /usr/lib64:/lib64:ro";

pub(super) fn callers_without_a_token_are_refused(host: &dyn Host) {
    let before = topology(host);
    let join = json!({"PublicKey": format!("{}A=", "B".repeat(42)), "Settings": before["Settings"]});
    let curl = |api: &str| {
        let requests = [
            format!("{api}/network/topology"),
            format!("-X PUT -d '{join}' {api}/network/peer"),
            format!("-X DELETE {api}/network/peer"),
            format!("-X PUT {api}/network/networks/other"),
            format!("-X DELETE '{api}/network/networks/{SHOP}?force'"),
        ];
        let requests =
            requests.map(|request| format!("-s -m 60 -o /dev/null -w '%{{http_code}} ' {request}"));
        format!("curl {} || true", requests.join(" --next "))
    };
    let container = |network: &str| format!("docker run --rm --network {network} {MOUNTS} {IMAGE}");
    for caller in [AS_NOBODY, &container("host")] {
        assert_eq!(host.shell(&format!("{caller} {}", curl(API))), "403 403 403 403 403", "{caller}");
    }

    // The agent does not listen on the bridge, so a container of the network gets no response at all.
    let gateway =
        host.shell(&format!("docker network inspect -f '{{{{(index .IPAM.Config 0).Gateway}}}}' {DEFAULT}"));
    let requests = curl(&format!("http://{gateway}:8500/v1"));
    assert_eq!(host.shell(&format!("{} {requests}", container(DEFAULT))), "000 000 000 000 000");
    assert_eq!(topology(host), before);
}
