# corediscover.yaml: the settings shared by all machines in the cluster. Every command that generates user-data or units can read
# it, as in `corediscover cloud-init --spec-file corediscover.yaml`. A flag overrides the setting of the same name in this file.

# Number of servers; the first machines to join take this role. Odd, 1 to 9. Three tolerate one failure, five tolerate two.
servers: 3

# How machines find each other: set one of `etcd`, `discovery` and `join`. The default is each machine's own etcd on 127.0.0.1:2379.
# `etcd`: endpoints of an existing etcd.
#etcd:
#  - "http://10.0.0.1:2379"
# `etcd_ca`, `etcd_cert` and `etcd_key`: PEM files on the machines, for etcd over https: the CA that signed etcd's
# certificate and, if etcd requires client authentication, a client certificate and its key.
#etcd_ca: "/etc/etcd/ca.pem"
#etcd_cert: "/etc/etcd/cert.pem"
#etcd_key: "/etc/etcd/key.pem"
# `etcd_user_file`: a file on the machines with USER:PASSWORD, if etcd requires authentication. Only root needs to read it.
#etcd_user_file: "/etc/corediscover/etcd-user"
# `discovery`: the discovery URL for etcd2 on CoreOS machines; only for cloud-config.
#discovery: "https://discovery.example.org/<token>"
# `join`: instead of using etcd, machines join these addresses by gossip. List the servers first.
#join:
#  - "10.0.0.1"

# `encrypt_file`: a file on the machines with the cluster key, as printed by `corediscover keygen`. Only root needs to read it.
# Machines that find each other through etcd generate a key automatically.
#encrypt_file: "/etc/corediscover/cluster-key"

# Whether cloud-config configures and starts fleet.
fleet: false

# Whether machines run HAProxy as a reverse proxy: `http://SERVICE.DOMAIN/` reaches the service on every machine.
#proxy: true

# How machines get the binary: "path=/PATH" (preinstalled), "url=URL,sha512=DIGEST" (downloaded and verified) or "image=NAME".
binary: "path=/opt/bin/corediscover"

# Name of the datacenter: lowercase letters, digits, - and _.
datacenter: "dc1"

# The domain that DNS serves.
domain: "consul"

# The address that each machine advertises. "private" or "public": read from /etc/environment, coreos-metadata or Afterburn;
# "auto": that private address, or else the one used for the default route; "interface:eth1": the first address of that interface;
# or a go-sockaddr template in single quotes: '{{ GetPrivateInterfaces | include "network" "10.0.0.0/8" | attr "address" }}'.
advertise: "auto"

# The source of node names: "hostname", or "machine-id" if all machines have the same host name.
node: "hostname"

# The agent's DNS port. The default is 8600, or 53 if the oldest systemd cannot forward to any other port.
#dns_port: 8600

# The addresses on which HTTP and DNS listen. The default is loopback only.
#client:
#  - "127.0.0.1"
#  - "172.17.0.1"

# The oldest systemd version among the machines, as printed by `systemctl --version`: 219 or later. Before 239, the units use only
# directives that every version supports. Before 246, the resolver can only forward to port 53. The default is 219 for
# cloud-config and with fleet, otherwise 246.
#oldest_systemd: 246

# Federation with other datacenters, which need different names and the same cluster key. `retry_join_wan`: their servers, which
# must be reachable on port 8302/tcp. `advertise_wan`: like `advertise`, for the address that other datacenters use.
# `translate_wan_addrs`: whether lookups return that address for remote nodes. `primary_datacenter`: the owner of the ACL policies.
#retry_join_wan: ["10.1.0.1", "10.1.0.2", "10.1.0.3"]
#advertise_wan: "public"
#translate_wan_addrs: true
#primary_datacenter: "dc1"
