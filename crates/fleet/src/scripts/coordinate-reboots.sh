#!/bin/sh
# Makes an updater that reboots at will use the reboot lock, and prints its name. An updater that the operator has configured
# stays as it is. Standard input is the reboot unit. The settings lose their effect when corediscover's units are removed.
set -e
umask 022
units=/etc/systemd/system
agent=$units/corediscover-agent.service.d
reboot_unit=$(cat)

is_locksmithd_configured() {
  grep -Eqs '^[^#]*REBOOT_(STRATEGY|WINDOW)' /etc/flatcar/update.conf $units/locksmithd.service.d/*.conf
}

if systemctl is-active --quiet locksmithd.service && ! is_locksmithd_configured; then
  mkdir -p $units/locksmithd.service.d $agent
  printf '%s\n' "$reboot_unit" >$units/corediscover-reboot.service
  printf '[Unit]\nConditionPathExists=!%s\n' $units/corediscover-reboot.service >$units/locksmithd.service.d/corediscover.conf
  # The unit needs the binary, which is installed next.
  printf '[Unit]\nWants=corediscover-reboot.service\n' >$agent/corediscover-reboots.conf
  systemctl daemon-reload
  systemctl enable --quiet corediscover-reboot.service
  systemctl stop locksmithd.service
  echo 'instead of locksmithd'
elif systemctl is-active --quiet zincati.service && ! grep -qs '^[[:space:]]*strategy' /etc/zincati/config.d/*.toml &&
  ! grep -qs COREDISCOVER_CONFIG_DIR $agent/*.conf; then
  mkdir -p $agent /etc/corediscover/agent.d
  # Zincati cannot send a token.
  echo 'acl { anonymous_reboot_lock = true }' >/etc/corediscover/agent.d/zincati.hcl
  printf '[updates]\nstrategy = "fleet_lock"\n[updates.fleet_lock]\nbase_url = "http://127.0.0.1:8500/"\n' >/etc/corediscover/zincati.toml
  cat >$agent/corediscover-reboots.conf <<'END'
[Unit]
Before=zincati.service
[Service]
Environment=COREDISCOVER_CONFIG_DIR=/etc/corediscover/agent.d
ExecStartPre=+/usr/bin/install -D -m 644 /etc/corediscover/zincati.toml /run/zincati/config.d/50-corediscover.toml
END
  install -D -m 644 /etc/corediscover/zincati.toml /run/zincati/config.d/50-corediscover.toml
  systemctl restart zincati.service
  echo 'through Zincati'
fi
