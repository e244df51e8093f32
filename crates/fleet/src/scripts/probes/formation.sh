#!/bin/sh
# Prints a machine's state for `fleet up`. It runs as root.

# The operating system.
field addresses; cat /proc/net/fib_trie
field routes; cat /proc/net/route
field boot-id; cat /proc/sys/kernel/random/boot_id
field systemd; systemctl --version 2>/dev/null
[ -e /sys/fs/selinux/enforce ] && field selinux
{ [ -x /usr/sbin/haproxy ] || has haproxy; } && field haproxy
is_running systemd-resolved.service && field resolved

# The container engine. Docker's socket may be a link to Podman's.
engine=
has podman && engine=podman
if [ -S /var/run/docker.sock ]; then
  case $(readlink -f /var/run/docker.sock) in */podman/*) engine=podman ;; *) engine=docker ;; esac
fi
[ -S /var/run/docker.sock ] && field docker
has podman && field podman
[ "$engine" = podman ] && field engine-is-podman
[ -n "$engine" ] && has getent && ! getent group docker >/dev/null && field lacks-docker-group
[ "$engine" = podman ] &&
  ! grep -Rqs '^[^#]*169\.254\.53\.1' /etc/containers/containers.conf /etc/containers/containers.conf.d &&
  field podman-lacks-dns

# The agent's configuration.
field unit; cat /etc/systemd/system/corediscover-agent.service 2>/dev/null
field settings
grep -qs COREDISCOVER_SETTINGS= /etc/systemd/system/corediscover-agent.service.d/*.conf &&
  cat /etc/corediscover/corediscover.yaml 2>/dev/null
field wan; cat /etc/corediscover/wan.yaml 2>/dev/null

# The cluster, according to the data directory and the running agent.
data=/var/lib/private/corediscover; [ -d $data ] || data=/var/lib/corediscover
field bootstrap; cat $data/gossip-birth.json 2>/dev/null
field node-name; cat $data/node-name 2>/dev/null
field node-name-owner; cat $data/node-name-owner 2>/dev/null
field peers; cat $data/peers.json 2>/dev/null
field members; /opt/bin/corediscover members --json 2>/dev/null

# The agent and its binary.
field security; /opt/bin/corediscover operator security --json 2>/dev/null
field version; /opt/bin/corediscover version 2>/dev/null
systemctl is-active --quiet corediscover-agent.service && field agent
CONSUL_HTTP_TOKEN='' CONSUL_HTTP_TOKEN_FILE='' /opt/bin/corediscover info 2>&1 |
  grep -q 'Permission denied' && field denies
pid=$(systemctl show --property=MainPID corediscover-agent.service | cut -d= -f2)
# shellcheck disable=SC3013 # Every shell has -ef, and POSIX has it since 2024.
[ "${pid:-0}" -gt 0 ] && ! [ "/proc/$pid/exe" -ef /opt/bin/corediscover ] && field stale-agent
# The other units may run a binary from another package, which we must not replace.
field stale-units
for unit in registrator proxy template reboot tokens scheduler network; do
  pid=$(systemctl show --property=MainPID "corediscover-$unit.service" | cut -d= -f2)
  case $(readlink "/proc/${pid:-0}/exe") in */opt/bin/corediscover' (deleted)') echo $unit ;; esac
done

# Our units.
field installed-units
for file in /etc/systemd/system/corediscover-*.service; do
  if [ -e "$file" ] || [ -L "$file" ]; then echo "${file##*/}"; fi
done
# Each enabled unit has a field with its name and, unless its link is dangling, its properties.
for link in /etc/systemd/system/multi-user.target.wants/corediscover-*.service; do
  [ -L "$link" ] || continue
  unit=${link##*/}
  field enabled-unit
  echo "$unit"
  [ -e "$link" ] || continue
  systemctl show --property=ActiveState,SubState,Job,ConditionResult,ConditionTimestampMonotonic -- "$unit"
done
