#!/bin/sh
# Restarts the agent $1 and, once it is ready, the other units that are running. It does not wait for those, because a
# template may block forever on a KV entry. Restarting a unit that is not installed would be an error. systemctl's
# `--value` is avoided because it only exists since systemd 230.
systemctl try-restart -- "$1" || exit
shift
running=
for unit; do
  pid=$(systemctl show --property=MainPID -- "$unit" | cut -d= -f2)
  if [ "${pid:-0}" -gt 0 ]; then running="$running $unit"; fi
done
# shellcheck disable=SC2086 # The variable is a list of units.
if [ -n "$running" ]; then systemctl --no-block try-restart -- $running; fi
