#!/bin/sh
# Prints whether a machine is in the container network, and whether it could join. It runs as root.
PATH=$PATH:/usr/local/sbin:/usr/local/bin:/usr/sbin:/sbin
field unit; cat /etc/systemd/system/corediscover-network.service 2>/dev/null
[ -e /etc/systemd/system/multi-user.target.wants/corediscover-network.service ] && field enabled
[ -d /var/lib/corediscover-network ] && field state
field status; [ -d /var/lib/corediscover-network ] && /opt/bin/corediscover network status --json 2>/dev/null
if [ -S /var/run/docker.sock ]; then
  readlink -f /var/run/docker.sock | grep -q /podman/ && field podman
else
  has podman && field podman
fi
{ [ -d /sys/module/wireguard ] || modprobe --dry-run --quiet wireguard 2>/dev/null; } && field module
[ -c /dev/net/tun ] && field tun
field routes; ip -o -4 route show table all 2>/dev/null
