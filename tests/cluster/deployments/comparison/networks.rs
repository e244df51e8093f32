//! The scenarios about names, networks and ports.

use super::platform::Operation;
use super::session::Place::{ClientOf, Inside, MachineOf};
use super::session::{Outcome, Session};

pub(super) const HOST_NAME: &str = r#"hostname | sed -E "s/^[0-9a-f]{12}$/the container's id/""#;
const OWN_ADDRESS: &str = r"ip -4 -o address show eth0 | awk -F '[ /]+' '{ print $4 }'";

pub(super) fn names(session: &mut Session) -> Outcome {
    let [client, server, sidecar] = ["client", "server", "sidecar"].map(Inside);
    session.observe("service name", client, "fetch server");
    session.observe("service name in upper case", client, "fetch SERVER");
    session.observe("service name with its network", client, "fetch server.names_front");
    session.observe("generated container name", server, "fetch names-client-1");
    session.observe("aliases", client, "fetch api; fetch api.internal");
    session.observe("container_name", client, "fetch fixed-name");
    session.observe("links", client, "fetch linked");
    session.observe("extra_hosts", client, "probe resolve legacy");
    session.observe("default host name", client, HOST_NAME);
    session.observe("hostname and domainname", server, "hostname; cat /proc/sys/kernel/domainname");
    session.observe("hostname from another container", client, "fetch primary");
    let is_own = "ip -4 -o address | grep -cF \" $(probe resolve client)/\"";
    session.observe("own name resolves to the own address", client, is_own);
    let is_seen = format!("seen=$(fetch server cgi-bin/client); can test $seen = $({OWN_ADDRESS})");
    session.observe("server sees the address of a container", client, &is_seen);
    session.observe("network_mode shares the loopback", sidecar, "fetch 127.0.0.1");
    session.observe("network_mode shares the names", sidecar, "fetch client");
    session.observe("network_mode shares the ports", client, "wget -qO- http://server:8001/tmp/name");
    isolation(session)?;
    ports(session);
    scaling(session)
}

fn isolation(session: &mut Session) -> Outcome {
    let [client, server, worker] = ["client", "server", "worker_pool"].map(Inside);
    session.observe("member of two networks", server, "fetch client; fetch worker_pool");
    session.observe("alias in its own network", worker, "fetch backend");
    session.observe("alias in another network", client, "can probe resolve backend");
    session.observe("service name in another network", client, "can probe resolve worker_pool");
    let address = session.run(worker, OWN_ADDRESS)?;
    session.observe("address in the same network", server, &format!("fetch {address}"));
    session.observe("address in another network", client, &format!("can nc -w 2 {address} 8000 -e true"));
    Ok(())
}

fn ports(session: &mut Session) {
    let client = ClientOf("server");
    session.observe("published TCP port", client, "curl -fsS http://$MACHINE:8080/tmp/name");
    let datagram = "exec 3<>/dev/udp/$MACHINE/7001; echo >&3; timeout 2 dd bs=64 count=1 status=none <&3";
    session.observe("published UDP port", client, datagram);
    let own = session.outside.ip();
    let source = format!("curl -fsS http://$MACHINE:8080/cgi-bin/client | sed 's/^{own}$/the client/'");
    session.observe("source address of a published port", client, &source);
    session.observe("loopback port", MachineOf("server"), "curl -fsS http://127.0.0.1:8081/tmp/name");
    let status =
        |port| format!("curl -s -m 2 -o /dev/null -w '%{{http_code}}' http://$MACHINE:{port}/ || true");
    session.observe("loopback port from outside", client, &status(8081));
    session.observe("unpublished port from outside", client, &status(8000));
}

fn scaling(session: &mut Session) -> Outcome {
    // Each address must lead to another container.
    let count = |replicas: u32| {
        format!(
            "addresses=$(probe resolve worker_pool); [ $(echo $addresses | wc -w) = {replicas} ]
            for address in $addresses; do fetch $address etc/hostname; done | sort -u | wc -l | grep -x {replicas}"
        )
    };
    session.observe("addresses of two replicas", Inside("server"), &count(2));
    for replicas in [3, 1] {
        session.apply(Operation::Scale { service: "worker_pool", replicas })?;
        session.observe(
            &format!("addresses after scaling to {replicas}"),
            Inside("server"),
            &count(replicas),
        );
    }
    Ok(())
}

pub(super) fn internal(session: &mut Session) -> Outcome {
    const LONG: &str = "a-service-whose-name-is-longer-than-fifty-seven-characters-x";
    let [inner, gateway] = ["inner", "gateway"].map(Inside);
    session.observe("members on one machine", inner, "fetch gateway");
    session.observe("members on two machines", inner, "fetch neighbour");
    session.observe("long service name", gateway, &format!("fetch {LONG}"));
    session.observe("member with a long name", Inside(LONG), "fetch inner; fetch gateway");
    let connect = format!("nc -w 2 {} {} -e true", session.outside.ip(), session.outside.port());
    session.observe("outside from a normal network too", gateway, &format!("{connect}; echo yes"));
    session.observe("outside from only an internal network", inner, &format!("can {connect}"));
    session.apply(Operation::Down)
}

pub(super) fn one_machine(session: &mut Session) -> Outcome {
    let proxy = Inside("proxy");
    session.observe("ipv4_address", Inside("fixed"), OWN_ADDRESS);
    session.observe("connection to a fixed address", proxy, "fetch 172.30.5.53");
    session.observe("name of a service with a fixed address", proxy, "fetch fixed");
    session.observe("ipam subnet", Inside("worker"), &format!("{OWN_ADDRESS} | cut -d . -f 1-3"));
    let both = "curl -fsS http://127.0.0.1:8091/tmp/name http://127.0.0.1:8092/tmp/name";
    session.observe("loopback ports of two services", MachineOf("proxy"), both);

    let list = |label: &str| format!(r#"docker-get '/containers/json?filters={{"label":["{label}"]}}'"#);
    let labels = r#"grep -oE '"com.docker.compose.(container-number|service)":"[^"]*"' | cut -d '"' -f 4"#;
    let neighbours =
        format!("{} | {labels} | paste -d ' ' - - | sort", list("com.docker.compose.project=machine"));
    session.observe("labels of the neighbours in Docker's socket", proxy, &neighbours);
    // Reverse proxies find their backends in this way.
    let address = r#"grep -oE '"IPAddress":"[0-9.]+"' | cut -d '"' -f 4"#;
    let backend = format!("fetch $({} | {address})", list("example.route=fixed.example.test"));
    session.observe("backend found by its own label", proxy, &backend);

    session
        .edit("sed -i 's/serve, fixed/serve, updated/' compose.yaml; echo 'second routes' >routes.conf")?;
    session.apply(Operation::Up)?;
    session.observe("fixed address after an update", proxy, "fetch 172.30.5.53");
    session.observe("update of only a config", proxy, "cat /routes");
    Ok(())
}
