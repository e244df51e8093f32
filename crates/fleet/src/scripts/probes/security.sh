#!/bin/sh
# Prints what `fleet secure` has to change on a machine. It runs as root.
field unit; systemctl cat corediscover-agent.service 2>/dev/null
field settings; cat /etc/corediscover/corediscover.yaml 2>/dev/null
field systemd; systemctl --version 2>/dev/null
tokens=corediscover-tokens.service
systemctl is-active --quiet $tokens && systemctl is-enabled --quiet $tokens && field passes-tokens
pid=$(systemctl show --property=MainPID -- corediscover-template.service | cut -d= -f2)
grep -qs '^Uid:[[:space:]]*[1-9]' "/proc/${pid:-0}/status" &&
  ! grep -qsri token "/proc/$pid/environ" "/proc/$pid/cmdline" /etc/corediscover/templates &&
  field template-needs-token
