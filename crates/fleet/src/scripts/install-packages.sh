#!/bin/sh
# Installs Debian packages. $1 is the number of seconds to wait for apt's locks, and the other arguments are the packages.
# Exits with status 75 if a lock is still held after that time.
export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1 LC_ALL=C
PATH=$PATH:/usr/local/sbin:/usr/sbin:/sbin
deadline=$(($(date +%s) + $1))
shift
# With its output in a file, dpkg finishes even if the SSH connection breaks.
log=$(mktemp) || exit
trap 'rm -f "$log"' EXIT

# apt's own option DPkg::Lock::Timeout does not cover the lock of `apt-get update`.
unlocked() {
  until "$@" </dev/null >"$log" 2>&1; do
    lock=$(grep -m 1 -E 'Could not get lock|lock was locked by another process' "$log") || return 1
    if [ "$(date +%s)" -ge "$deadline" ]; then echo "${lock#E: }" >&2; exit 75; fi
    sleep 2
  done
}
is_available() { apt-cache policy "$1" | grep -q 'Candidate: [0-9]'; }
# The proxy starts its own HAProxy.
disable_haproxy() { case " $* " in *' haproxy '*) systemctl disable --now --quiet haproxy.service ;; esac; }

# A repository that fails matters only if it has one of the packages.
unlocked apt-get update
update_errors=$(grep -E '^(E|W):' "$log")
case " $* " in *' docker.io '*)
  # Since Debian 13, the client is a separate package. If the kernel has AppArmor, Docker needs its tools.
  if is_available docker-cli; then set -- "$@" docker-cli; fi
  if grep -qsx Y /sys/module/apparmor/parameters/enabled; then set -- "$@" apparmor; fi ;;
esac
install() {
  # Without --no-remove, apt would replace the packages of another Docker or resolver.
  unlocked apt-get install --yes --no-install-recommends --no-remove -o Dpkg::Options::=--force-confold -- "$@"
}
install "$@" || {
  grep -q 'dpkg was interrupted' "$log" && unlocked dpkg --force-confold --configure -a && install "$@"
} || {
  { echo "$update_errors"; tail -n 10 "$log"; } | grep . >&2
  # A later run would not install HAProxy again, and so never disable it.
  disable_haproxy "$@" 2>/dev/null
  exit 1
}
disable_haproxy "$@"
