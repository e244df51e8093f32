#!/bin/sh
# Creates the files and commands of a machine with a running agent in the current directory.
set -e
put() { mkdir -p "${1%/*}"; printf %b "$2" >"$1"; }
fake() { put "$1" '#!/bin/sh\n'; cat >>"$1"; chmod +x "$1"; }

units=etc/systemd/system
put etc/machine-id '0123\n'
put etc/corediscover/corediscover.yaml 'dns_port: 8601'
put $units/corediscover-agent.service '[Service]\nExecStart=/x agent -advertise 10.0.0.1\n'
put $units/corediscover-agent.service.d/settings.conf \
  '[Service]\nEnvironment=COREDISCOVER_SETTINGS=/etc/corediscover/corediscover.yaml\n'
put var/lib/corediscover/peers.json '{"data": ["10.0.0.2:8301"]}'
put var/lib/corediscover-fleet/units/web.service '\0377\n\0036end\n'
put proc/sys/kernel/random/boot_id 'b007\n'
put proc/7/status 'Uid:\t1000\n'
put sys/fs/selinux/enforce 1
mkdir -p run/systemd/system $units/multi-user.target.wants
ln -s ../corediscover-agent.service $units/multi-user.target.wants/
ln -s "$PWD/opt/bin/corediscover (deleted)" proc/7/exe

fake bin/podman </dev/null
fake bin/haproxy </dev/null
echo 'exit 2' | fake bin/getent
fake bin/systemctl <<'END'
case $* in
  --version) echo 'systemd 252 (252.1)' ;;
  cat*) cat "etc/systemd/system/$2" "etc/systemd/system/$2.d/settings.conf" ;;
  *MainPID*template*) echo MainPID=7 ;;
  *MainPID*) echo MainPID=0 ;;
  show*=Id,*) printf 'Id=corediscover-agent.service\nLoadState=loaded\nActiveState=activating\nSubState=auto-restart\n' ;;
  show*agent* | show*template*) printf 'LoadState=loaded\nActiveState=activating\nSubState=auto-restart\n' ;;
  show*) echo ActiveState=inactive ;;
esac
END
fake opt/bin/corediscover <<'END'
case $1 in
  version) echo 'corediscover 0.3.0' ;;
  members) echo '[{"name": "a", "status": "alive", "address": "10.0.0.1:8301"}]' ;;
  info) [ -n "$CONSUL_HTTP_TOKEN" ] || echo 'Permission denied' >&2 ;;
esac
END
for tool in cat cut grep id readlink uname wc; do ln -s "$(command -v $tool)" bin/; done
