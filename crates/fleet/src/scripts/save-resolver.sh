#!/bin/sh
# Runs before systemd-resolved replaces /etc/resolv.conf. Saves that file, and prints the host name of a package repository
# that resolves now, with which start-resolver.sh tests the result.
saved=/run/corediscover-resolv.conf
[ -e $saved ] || [ -L $saved ] || cp -P /etc/resolv.conf $saved 2>/dev/null
apt-get update --print-uris 2>/dev/null | sed -n -E 's|^.[a-z+]+://([^/@]*@)?([A-Za-z0-9.-]*[A-Za-z])[:/].*|\2|p' | uniq |
  while read -r name; do
    if getent ahosts "$name" >/dev/null; then echo "$name"; break; fi
  done
