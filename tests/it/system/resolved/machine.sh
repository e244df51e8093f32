#!/bin/bash
# Boots a test machine with the real systemd, dbus and systemd-resolved. Must run in new mount, network, PID,
# UTS and IPC namespaces. Arguments: an empty directory for the machine's root, a directory with unpacked
# packages that the host lacks, the directory of the binary under test, and a name for the machine's control
# groups. The caller removes the control groups; nothing else is visible outside the namespaces.
set -eu
root=$1 packages=$2 binaries=$3 group=$4
if [ "${5:-}" != inside ]; then
  # Each machine needs its own control groups: systemd waits until all processes in its group have exited.
  for tree in /sys/fs/cgroup /sys/fs/cgroup/systemd /sys/fs/cgroup/unified; do
    [ -e "$tree/cgroup.procs" ] || continue
    mkdir "$tree/$group"
    echo 0 > "$tree/$group/cgroup.procs"
  done
  exec unshare -C sh "$0" "$@" inside
fi
mount --make-rprivate /
mount -t tmpfs -o mode=755 machine "$root"
cd "$root"
mkdir -p usr etc/systemd/system var/tmp var/log run proc sys dev tmp root old opt/bin
chmod 1777 tmp var/tmp

# Overlay the packages' files on the host's /usr.
mount -t overlay -o "lowerdir=$packages:/usr" programs usr
for merged in bin sbin lib lib64; do ln -s "usr/$merged" "$merged"; done
mount --bind "$binaries" opt/bin
cp /etc/ld.so.cache etc/
cat > etc/passwd <<END
root:x:0:0:root:/root:/bin/sh
messagebus:x:100:102::/:/usr/sbin/nologin
systemd-resolve:x:990:990::/:/usr/sbin/nologin
systemd-network:x:991:991::/:/usr/sbin/nologin
nobody:x:65534:65534::/:/usr/sbin/nologin
END
cat > etc/group <<END
root:x:0:
messagebus:x:102:
systemd-journal:x:999:
systemd-resolve:x:990:
systemd-network:x:991:
nogroup:x:65534:
END
printf 'hosts: files resolve [!UNAVAIL=return] dns\npasswd: files\ngroup: files\n' > etc/nsswitch.conf
printf '127.0.0.1 localhost\n' > etc/hosts
printf 'ID=test\n' > etc/os-release
: > etc/machine-id
ln -s ../run/systemd/resolve/stub-resolv.conf etc/resolv.conf

# Mask units that would change the host's kernel settings or wait for hardware.
for unit in systemd-sysctl systemd-modules-load systemd-firstboot systemd-timesyncd systemd-udevd systemd-udev-trigger \
  systemd-remount-fs systemd-sysusers systemd-logind systemd-random-seed systemd-hwdb-update; do
  ln -s /dev/null "etc/systemd/system/$unit.service"
done
# Same link as after `systemctl enable`: dbus then lets clients wait until the service has started.
ln -s /usr/lib/systemd/system/systemd-resolved.service etc/systemd/system/dbus-org.freedesktop.resolve1.service
cat > etc/systemd/system/default.target <<END
[Unit]
Requires=basic.target dbus.service systemd-resolved.service
After=basic.target dbus.service systemd-resolved.service
END

mount -t proc proc proc
# Only the network settings belong to this machine; all others are the host's and stay read-only.
mount --bind proc/sys/net proc/sys/net
mount --rbind proc/sys proc/sys
mount -o remount,ro,bind proc/sys
# Read-only, which signals to systemd that there is no udev to wait for.
mount -t sysfs -o ro sysfs sys
mount -t tmpfs -o mode=755 run run
mount -t tmpfs -o mode=755 devices dev
for device in null zero full random urandom tty; do : > "dev/$device"; mount --bind "/dev/$device" "dev/$device"; done
mkdir dev/pts dev/shm
mount -t devpts -o newinstance,ptmxmode=0666 devpts dev/pts
ln -s pts/ptmx dev/ptmx
ln -s /proc/self/fd dev/fd
: > dev/console

# The same layout of control groups as on the host: unified or hybrid.
if [ "$(stat -f -c %T /sys/fs/cgroup)" = cgroup2fs ]; then
  mount -t cgroup2 cgroup2 sys/fs/cgroup
else
  mount -t tmpfs -o mode=755 cgroup sys/fs/cgroup
  mkdir sys/fs/cgroup/systemd sys/fs/cgroup/unified
  mount -t cgroup -o none,name=systemd cgroup sys/fs/cgroup/systemd
  mount -t cgroup2 cgroup2 sys/fs/cgroup/unified
fi

# The network: loopback, and a link with a DNS server for other names. Some tests add Docker's bridge later.
ip link set lo up
ip link add up0 type bridge
ip address add 10.99.0.53/24 dev up0
ip link set up0 up

pivot_root . old
umount -l /old
exec env -i container=test PATH=/usr/sbin:/usr/bin:/sbin:/bin /lib/systemd/systemd --log-target=journal
