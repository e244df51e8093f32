#!/bin/sh
# Prints whether names resolve on a machine, and whether its proxy serves. $1 is a name in the cluster's domain. It runs as root.
{ ! has getent || getent ahosts "$1" >/dev/null; } && field resolves
field proxy; systemctl show --property=ActiveState,SubState -- corediscover-proxy.service
# HAProxy listens on its own socket only if it could bind all of its ports. The flags 00010000 mark a listening socket.
grep -qs ' 00010000 .* /run/corediscover-proxy/' /proc/net/unix && field haproxy
