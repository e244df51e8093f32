#!/bin/sh
# Prints a machine's settings for `fleet apply`. It runs as root.
field unit; systemctl cat corediscover-agent.service 2>/dev/null
field settings; cat /etc/corediscover/corediscover.yaml 2>/dev/null
field systemd; systemctl --version 2>/dev/null
field running
for unit in registrator resolved proxy template reboot scheduler network; do
  unit=corediscover-$unit.service
  case $(systemctl show --property=ActiveState -- $unit) in
    *ActiveState=active* | *ActiveState=activating* | *ActiveState=failed*) echo $unit ;;
  esac
done
