# The configuration of this machine's agent, using Consul's keys. The units are disabled until you enable them:
#
#   systemctl enable --now corediscover-agent corediscover-resolved
#   systemctl enable --now corediscover-registrator corediscover-containers    # where Docker runs
#
# On the initial servers of a cluster (three or five machines with the same settings):
#
#   server           = true
#   bootstrap_expect = 3
#   retry_join       = ["10.0.0.1", "10.0.0.2", "10.0.0.3"]
#
# On every other machine:
#
#   retry_join = ["10.0.0.1", "10.0.0.2", "10.0.0.3"]
#
# Machines that bootstrap through etcd need no settings here. Generate units for them, which override the package's:
#
#   corediscover units --systemd --binary path=/usr/bin/corediscover --etcd http://10.0.0.9:2379 --out /etc/systemd/system
#
# The state is in /var/lib/corediscover. After a change, run `systemctl reload corediscover-agent`; the log
# lists any settings that need a restart. To use another `domain` or DNS port, generate units as above with
# --join, --domain and --dns-port, because the resolver needs those settings too.
