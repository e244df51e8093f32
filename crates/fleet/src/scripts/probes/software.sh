#!/bin/sh
# Prints the software that a machine has, its firewall and its open ports. It runs as root.
PATH=$PATH:/usr/local/sbin:/usr/local/bin:/usr/sbin:/sbin
has_unit() { [ -e "/usr/lib/systemd/system/$1" ] || [ -e "/lib/systemd/system/$1" ] || [ -e "/etc/systemd/system/$1" ]; }

field os-release; cat /etc/os-release 2>/dev/null
# The packages of an image-based system, such as Fedora CoreOS, cannot change while it runs.
if [ ! -e /run/ostree-booted ]; then
  # openSUSE can have a wrapper that is called apt-get.
  has apt-get && has dpkg-query && field apt-get
  for manager in dnf zypper pacman; do has $manager && field $manager; done
fi
# After an interrupted installation, the programs exist but cannot run.
field unfinished; dpkg-query --show --showformat='${db:Status-Status} ${Package}\n' 2>/dev/null |
  grep -E '^(half-installed|unpacked|half-configured) '

{ [ -S /var/run/docker.sock ] || has podman; } && field engine
has dockerd && field dockerd
systemctl is-active --quiet snap.docker.dockerd.service && field snap-docker
# The saved file stays until start-resolver.sh has run. apt starts the resolver, but not D-Bus.
saved=/run/corediscover-resolv.conf
[ ! -e $saved ] && [ ! -L $saved ] && is_running systemd-resolved.service && field resolved
has_unit systemd-resolved.service && field resolved-unit
{ grep -qs '^nameserver[[:space:]]*127\.0\.0\.5[34]' /etc/resolv.conf || grep -qs '^hosts:[^#]*resolve' /etc/nsswitch.conf; } &&
  field uses-resolved
has haproxy && field haproxy
{ has restic || [ -x /opt/bin/restic ]; } && field restic
has ip && field iproute2
has iptables-save && has iptables-restore && field iptables
# Debian 12 installs wireguard-go under the second name.
{ [ -d /sys/module/wireguard ] || modprobe --dry-run --quiet wireguard 2>/dev/null || has wireguard-go || has wireguard; } &&
  field wireguard

grep -qsx ENABLED=yes /etc/ufw/ufw.conf && has ufw && field ufw
field listeners; grep -hs ' 0A ' /proc/net/tcp /proc/net/tcp6
field listening-programs; ss -Hlntp 2>/dev/null
for file in /etc/systemd/system/corediscover-proxy.service.d/*.conf; do
  case ${file##*/} in corediscover-*) ;; *) [ -e "$file" ] && field proxy-drop-in ;; esac
done
