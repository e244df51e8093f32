#!/bin/sh
# Prints the operator's drop-ins and optional units. The names of our own drop-ins begin with `corediscover-`.
for file in /etc/systemd/system/corediscover-*.service.d/*.conf; do
  case ${file##*/} in corediscover-*) ;; *) [ -e "$file" ] && echo "$file" ;; esac
done
for unit in corediscover-template.service corediscover-reboot.service; do
  [ -L /etc/systemd/system/multi-user.target.wants/$unit ] && echo $unit
done
exit 0
