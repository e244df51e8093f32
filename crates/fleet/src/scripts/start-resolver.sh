#!/bin/sh
# Starts systemd-resolved, and makes programs use it. If that fails, or if the name $1 stops resolving, it restores the
# /etc/resolv.conf that save-resolver.sh has saved. $1 is empty if no name is known.
saved=/run/corediscover-resolv.conf
undo() {
  systemctl disable --now --quiet systemd-resolved.service
  if [ -e $saved ] || [ -L $saved ]; then mv -f $saved /etc/resolv.conf; fi
  echo "$1" >&2
  exit 1
}

# The resolver is configured through D-Bus, whose package may have been installed only now.
systemctl start dbus.service
{ systemctl enable --quiet systemd-resolved.service && systemctl restart systemd-resolved.service; } ||
  undo 'systemd-resolved does not start'
ln -sf ../run/systemd/resolve/stub-resolv.conf /etc/resolv.conf || undo '/etc/resolv.conf cannot be replaced'
attempts=0
until [ -z "$1" ] || getent ahosts "$1" >/dev/null; do
  attempts=$((attempts + 1))
  [ $attempts -lt 5 ] || undo "the name $1 did not resolve through systemd-resolved"
  sleep 1
done
rm -f $saved
