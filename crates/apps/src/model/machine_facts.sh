#!/bin/sh
# Prints the machine's listening sockets, the proxy's TCP ports and Docker's networks. `ss` is not installed everywhere.

cd /proc/net || exit
grep -hs ' 0A ' tcp tcp6 | sed 's/^/tcp /'
grep -hs ' 07 ' udp udp6 | sed 's/^/udp /'
grep -hs '^listen tcp:' /run/corediscover-proxy/*.cfg
docker network ls --format 'network {{.Name}} {{.Label "corediscover.network"}}'
