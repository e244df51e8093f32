#!/bin/sh
# Prints a machine's identity and units. It runs as any user.
field machine-id; cat /etc/machine-id 2>/dev/null
field user; id -u
field hostname; uname -n
# A 32-bit systemd kills our sandboxed units even on a 64-bit kernel, which the 32-bit Raspberry Pi OS has.
field architecture; [ "$(getconf LONG_BIT 2>/dev/null)" = 32 ] && printf '32-bit '; uname -m
field connection; printf %s "$SSH_CONNECTION"
[ -d /run/systemd/system ] && field systemd
[ -d /var/lib/corediscover-scheduler ] && field scheduler
[ -r /etc/corediscover/corediscover.yaml ] &&
  grep -qs COREDISCOVER_SETTINGS= /etc/systemd/system/corediscover-agent.service.d/*.conf &&
  file_field settings /etc/corediscover/corediscover.yaml

# `describe KIND NAME DESIRED PATH` reports a unit as two fields: its file and its state.
describe() {
  file_field "$1 $2 $3" "$4"
  field state
  systemctl show --property=LoadState,ActiveState,SubState -- "$2"
}
# `list KIND NAME PATH` leaves the state to the field `states`. One call of systemctl is much faster, but it would stop at
# a name that it rejects, such as a template's.
listed=
list() {
  file_field "$1 $2 launched" "$3"
  case $2 in *@.*) ;; *) listed="$listed $2" ;; esac
}
# corediscover's own units.
for unit in packages install agent registrator containers resolved proxy template reboot tokens scheduler network; do
  unit=corediscover-$unit.service
  [ -e "/var/lib/corediscover-fleet/units/$unit" ] && continue
  for prefix in /etc /run /usr/lib /lib; do
    [ -r "$prefix/systemd/system/$unit" ] || continue
    list own "$unit" "$prefix/systemd/system/$unit"
    break
  done
done
# The scheduler's units. Their content is left out, because the executor may replace a file while it is read.
for marker in /run/systemd/system/*.d/corediscover-scheduler.conf; do
  file=${marker%.d/*}
  [ -e "$file" ] && list scheduled "${file##*/}" /dev/null
done
field states
# shellcheck disable=SC2086 # The name of a unit has no spaces or wildcards.
[ -z "$listed" ] || systemctl show --property=Id,LoadState,ActiveState,SubState -- $listed
# The submitted units. Stray files whose names systemd would reject are skipped.
closed() { echo "this user may not read /var/lib/corediscover-fleet or its contents" >&2; exit 13; }
[ ! -d /var/lib/corediscover-fleet ] || cd /var/lib/corediscover-fleet 2>/dev/null || closed
if [ -d /var/lib/corediscover-fleet/units ]; then
  { cd /var/lib/corediscover-fleet/units 2>/dev/null && [ -r . ]; } || closed
  [ ! -e ../loaded ] || [ -x ../loaded ] || closed
  for unit in *; do
    [ -f "$unit" ] || continue
    case $unit in *[!A-Za-z0-9:_.@\\-]*) continue ;; esac
    [ -r "$unit" ] || closed
    desired=inactive
    [ -e "../loaded/$unit" ] && [ -e "/etc/systemd/system/$unit" ] && desired=loaded
    [ $desired = loaded ] && [ -L "/etc/systemd/system/multi-user.target.wants/$unit" ] && desired=launched
    describe unit "$unit" "$desired" "./$unit"
  done
fi
