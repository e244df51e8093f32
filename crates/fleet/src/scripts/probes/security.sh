#!/bin/sh
# Prints what `fleet secure` has to change on a machine. It runs as root.
field unit; systemctl cat corediscover-agent.service 2>/dev/null
field settings; cat /etc/corediscover/corediscover.yaml 2>/dev/null
field systemd; systemctl --version 2>/dev/null
tokens=corediscover-tokens.service
systemctl is-active --quiet $tokens && systemctl is-enabled --quiet $tokens && field passes-tokens
# A binary that reads machine tokens contains the name of their unit.
field old-units
for unit in registrator proxy template reboot; do
  unit=corediscover-$unit.service
  pid=$(systemctl show --property=MainPID -- $unit | cut -d= -f2)
  case $(readlink "/proc/${pid:-0}/exe") in
    */corediscover*) grep -qF $tokens "/proc/$pid/exe" || echo $unit ;;
  esac
done
pid=$(systemctl show --property=MainPID -- corediscover-template.service | cut -d= -f2)
grep -qs '^Uid:[[:space:]]*[1-9]' "/proc/${pid:-0}/status" &&
  ! grep -qsri token "/proc/$pid/environ" "/proc/$pid/cmdline" /etc/corediscover/templates &&
  field template-needs-token
