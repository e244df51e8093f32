# The settings of this machine's agent, with Consul's keys. The units are off until you enable them:
#
#   systemctl enable --now corediscover-agent corediscover-resolved
#   systemctl enable --now corediscover-registrator corediscover-containers    # where Docker runs
#
# The first servers of a cluster, three or five machines with the same text:
#
#   server           = true
#   bootstrap_expect = 3
#   retry_join       = ["10.0.0.1", "10.0.0.2", "10.0.0.3"]
#
# Every other machine:
#
#   retry_join = ["10.0.0.1", "10.0.0.2", "10.0.0.3"]
#
# Machines that meet in etcd instead need no settings here, but units of their own, which replace those of the package:
#
#   corediscover units --systemd --binary path=/usr/bin/corediscover --etcd http://10.0.0.9:2379 --out /etc/systemd/system
#
# To secure the cluster once it runs, use `corediscover fleet secure`. To secure it from the start, run `corediscover keygen`
# once, and copy that key to /etc/corediscover/cluster-key (mode 0600) on every machine. Then write units as above, with
# --etcd or --join, and with `--secure --encrypt-file /etc/corediscover/cluster-key`.
#
# The state is in /var/lib/corediscover. After a change: `systemctl reload corediscover-agent`, which names in the log what
# needs a restart. With another `domain` or DNS port, write units as above with --join, --domain and --dns-port: the
# resolver must know them too.
