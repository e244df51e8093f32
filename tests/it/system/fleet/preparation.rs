//! Tests what `fleet up` does before and after the installation: addresses, packages and the proof.

use super::up::Site;

const SSH: [&str; 3] = ["up", "--accept-new", "--no-encrypt"];

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "`{part}` is missing in:\n{text}");
}

#[track_caller]
fn on(site: &Site, number: usize, line: &str) -> String {
    let (code, stdout, stderr) = site.run_shell_on(number, &format!("PATH=$PATH:/usr/sbin; {line}"));
    assert_eq!(code, 0, "{line}: {stderr}");
    stdout
}

#[test]
fn isolated_address_is_passed_over_and_a_blocked_port_stops_the_installation() {
    let site = Site::new(2);
    // As behind a NAT, SSH does not reveal an address of the machine.
    site.put(".ssh/config", "ProxyCommand busybox nc %h %p\n");
    for number in 0..2 {
        let device = "$(ip -o route show 10.77.0.0/24 | cut -d' ' -f3)";
        on(&site, number, &format!("ip address add 10.10.0.{}/16 dev {device}", number + 5));
    }
    on(&site, 1, "iptables -I INPUT -p udp --dport 8301 -j REJECT");
    let (code, _, errors) = site.fleet(&SSH, &[0, 1]);
    assert_eq!(code, 1, "{errors}");
    assert_has(&errors, "10.77.0.2 from 10.77.0.1: no response on 8301/udp");
    assert_has(&errors, "nothing was installed: the other machines cannot reach 10.77.0.2\n");
    assert_eq!(on(&site, 1, "ls -A /opt/bin; ls /etc/systemd/system; ss -Hlnt 'sport = 8301'"), "");

    on(&site, 1, "iptables -F INPUT");
    let (code, members, errors) = site.fleet(&SSH, &[0, 1]);
    assert_eq!(code, 0, "{errors}");
    assert_has(&errors, "10.77.0.2: is reachable at 10.77.0.2\n");
    assert_has(&members, "10.77.0.1:8301");

    let (code, _, errors) = site.fleet(&["up", "--advertise", "10.77.0.2=10.10.0.6"], &[]);
    assert_eq!(code, 1, "{errors}");
    assert_has(&errors, "10.77.0.2 is a member with the address 10.77.0.2");
}

#[test]
fn proxy_that_cannot_have_its_port_fails_the_command() {
    let site = Site::new(1);
    on(&site, 0, "busybox httpd -p 80");
    let (code, _, errors) = site.up(1, &["--proxy"]);
    assert_eq!(code, 1, "{errors}");
    assert_has(&errors, "on 10.77.0.1, busybox listens on port 80");
    assert_eq!(on(&site, 0, "ls /etc/systemd/system"), "");

    // Only the proxy itself finds that its statistics port is taken.
    on(&site, 0, "pkill -x busybox; busybox httpd -p 127.0.0.1:1936");
    let (code, _, errors) = site.up(1, &["--proxy", "--wait", "10s"]);
    assert_eq!(code, 1, "{errors}");
    assert_has(&errors, "the proxy cannot listen on 127.0.0.1:1936");
    assert!(!errors.contains("public"), "{errors}");
}

#[test]
fn missing_software_is_installed_only_with_permission() {
    let site = Site::new(1);
    let (code, _, errors) = site.up(1, &["--apps"]);
    assert_eq!(code, 1, "{errors}");
    assert_has(&errors, "nothing was changed: 10.77.0.1 lacks Docker, systemd-resolved");
    assert_has(&errors, "hint: run the command again with --install-packages");

    on(&site, 0, "touch /run/ostree-booted");
    let (_, _, errors) = site.up(1, &["--apps", "--install-packages"]);
    assert_has(&errors, "on 10.77.0.1");
    assert_eq!(on(&site, 0, "ls /opt /etc/systemd/system | grep -c corediscover || true"), "0\n");
}
