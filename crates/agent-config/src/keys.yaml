# The source of docs/configuration-keys.md. It is not compiled into the agent.
# tests/it/reference/configuration/descriptions.rs explains the fields. The tests next to that file check the
# descriptions against the parser, and `make regenerate` rewrites the page.

introduction: |
  This page lists every key of the agent's configuration files. [Configuration](configuration.md) explains where the files are,
  and how to validate and reload them.

  Files are HCL or JSON, encoded in UTF-8 or UTF-16. JSON files may contain comments. As in Consul, an unknown key prevents the
  agent from starting, and the error names the key and its line.

  A dotted name stands for nested blocks. Both of these files set `log_level` and `ports.dns`:

  ```hcl
  log_level = "debug"
  ports {
    dns = 8653
  }
  ```

  ```json
  { "log_level": "debug", "ports": { "dns": 8653 } }
  ```

  The agent reads the files of a directory in alphabetical order, and applies its flags last. A later value replaces an earlier
  one, but maps are merged and lists are appended (except for `tls_cipher_suites`).

  Besides strings, paths, integers and booleans, there are these types:

  | Type | Value |
  |---|---|
  | duration | A string with a unit, such as `"500ms"`, `"10s"` or `"1h30m"`. |
  | address | An IP address, or a go-sockaddr template such as `{{ GetInterfaceIP "eth0" }}`. |
  | list | A list of strings. A single string is a list with one element. |
  | map | A block with names of your choice and string values. |
  | block | An HCL block or a JSON object. |
  | blocks | One block, or a list of blocks. |

  Names in the same row are aliases. A reload applies the keys that have "Yes" in the Reload column, and the other keys need a
  restart. The defaults are the agent's own; `-dev`, the container image and the systemd units override some of them.

groups:
  - title: Node
    keys:
      - names: [node_name]
        type: string
        unset: The last name, or at first the host name
        meaning: The node's name, which must be unique in the cluster.
      - names: [node_id]
        type: string
        unset: Generated
        meaning: The node's ID, a UUID. A generated ID is kept in the data directory.
        example: "11111111-2222-4333-8444-555555555555"
      - names: [node_meta]
        type: map
        meaning: Up to 64 pairs of metadata, by which queries can filter nodes.
      - names: [datacenter]
        type: string
        default: "dc1"
        meaning: The name of the datacenter that the agent belongs to.
      - names: [data_dir]
        type: path
        unset: Required
        meaning: The directory for the agent's state. With `-dev`, the state is kept in memory instead.
      - names: [pid_file]
        type: path
        meaning: The file to which the agent writes its process ID.
      - names: [disable_remote_exec]
        type: boolean
        default: true
        meaning: If `false`, the agent runs [commands sent by `exec`](kv.md).

  - title: Joining and leaving
    keys:
      - names: [server]
        type: boolean
        default: false
        meaning: >-
          Starts a new agent as a server, unless the cluster already has enough servers. The leader can promote any
          eligible client, but prefers one with this key. The role saved in the data directory takes precedence.
      - names: [bootstrap]
        type: boolean
        default: false
        meaning: >-
          Forms a cluster with this server alone. If a join address leads to an existing cluster, the agent joins that
          cluster instead. It requires `server`.
        context: {server: true}
      - names: [bootstrap_expect]
        type: integer
        meaning: Forms a cluster once this many servers, at most 9, have found each other. It requires `server`.
        context: {server: true}
      - names: [retry_join, start_join]
        type: list
        meaning: >-
          The IP addresses or host names of agents to join. The agent retries until one responds. Cloud auto-join
          (`provider=…`) is not supported.
      - names: [retry_interval]
        type: duration
        default: "1s"
        meaning: The longest interval between attempts to join. Consul's default is 30 seconds.
      - names: [leave_on_terminate]
        type: boolean
        unset: "`true` on clients, `false` on servers"
        meaning: Leaves the cluster when SIGTERM stops the agent.
      - names: [skip_leave_on_interrupt]
        type: boolean
        unset: "`false` on clients, `true` on servers"
        meaning: Remains a member of the cluster when SIGINT stops the agent.

  - title: Replacing servers
    introduction: >-
      The leader's values of these keys apply, so also set them on clients, which may be promoted. The `autopilot` keys
      apply only if the cluster has no autopilot settings yet. After that, use `corediscover operator autopilot
      set-config`. See [how dead servers are replaced](machines.md).
    keys:
      - names: [replace]
        type: string
        default: "auto"
        meaning: "`auto` replaces dead servers, `propose` only suggests replacements, and `off` does neither."
        extension: true
        example: "propose"
      - names: [replace_after]
        type: duration
        default: "30s"
        meaning: How long a server must be dead before it is replaced. The minimum is one second.
        extension: true
      - names: [autopilot.cleanup_dead_servers]
        type: boolean
        default: true
        meaning: If `false`, replacements for dead servers are only proposed.
      - names: [autopilot.last_contact_threshold]
        type: duration
        default: "200ms"
        meaning: >-
          A server that has not responded to the leader for this long is unhealthy. A value below 600 ms is treated as
          600 ms.
      - names: [autopilot.max_trailing_logs]
        type: integer
        default: 250
        meaning: A server that trails the leader by more log entries than this is unhealthy.
      - names: [autopilot.min_quorum]
        type: integer
        default: 0
        meaning: Surplus servers are not removed if fewer than this many would remain.
      - names: [autopilot.server_stabilization_time]
        type: duration
        default: "10s"
        meaning: The value is only stored and returned by the API.
      - names: [autopilot.redundancy_zone_tag]
        type: string
        meaning: The value is only stored and returned by the API.
      - names: [autopilot.disable_upgrade_migration]
        type: boolean
        default: false
        meaning: The value is only stored and returned by the API.
      - names: [autopilot.upgrade_version_tag]
        type: string
        meaning: The value is only stored and returned by the API.

  - title: Addresses and ports
    introduction: >-
      The `unix_sockets` keys apply to `unix://PATH` addresses in `client_addr` and `addresses.http`. See also [the
      ports to open](operate.md#ports).
    keys:
      - names: [bind_addr]
        type: address
        default: "0.0.0.0"
        meaning: The address on which gossip and RPC listen.
      - names: [advertise_addr]
        type: address
        unset: "`bind_addr`, or detected if that is a wildcard"
        meaning: >-
          The address at which other machines reach this agent. It can also be `auto`, `private`, `public` or
          `interface:NAME`.
      - names: [client_addr]
        type: address
        default: "127.0.0.1"
        meaning: The addresses on which HTTP, HTTPS and DNS listen, separated by spaces.
      - names: [addresses.http]
        type: address
        unset: "`client_addr`"
        meaning: The addresses of the HTTP API. `unix://PATH` is a Unix socket.
      - names: [addresses.https]
        type: address
        unset: "`client_addr`"
        meaning: The addresses of the HTTPS API.
        context: {ports.https: 8501}
      - names: [addresses.dns]
        type: address
        unset: "`client_addr`"
        meaning: The addresses of the DNS server.
      - names: [tagged_addresses]
        type: map
        meaning: Additional addresses of the node, by name. `lan` and `wan` are always set to the advertised addresses.
      - names: [ports.dns]
        type: integer
        default: 8600
        meaning: The DNS port, for UDP and TCP. `-1` disables DNS.
      - names: [ports.http]
        type: integer
        default: 8500
        meaning: The port of the HTTP API. `-1` closes the port, but not a Unix socket.
      - names: [ports.https]
        type: integer
        default: -1
        meaning: The port of the HTTPS API. `-1` disables it.
      - names: [ports.server]
        type: integer
        default: 8300
        meaning: The port on which a server accepts RPC connections from other agents.
      - names: [ports.serf_lan]
        type: integer
        default: 8301
        meaning: The gossip port, for UDP and TCP.
      - names: [unix_sockets.mode]
        type: string
        meaning: The socket's permissions in octal, such as `"0770"`.
        example: "770"
      - names: [unix_sockets.user]
        type: string
        meaning: The socket's owner, by name or number.
      - names: [unix_sockets.group]
        type: string
        meaning: The socket's group, by name or number.

  - title: Services, checks and watches
    keys:
      - names: [services, service]
        type: blocks
        meaning: The [services](#service-fields) that the agent registers.
        reload: true
        example: [{name: web}]
      - names: [checks, check]
        type: blocks
        meaning: The [health checks](#check-fields) that are defined outside a service.
        reload: true
        example: [{name: job, ttl: 10s}]
      - names: [watches]
        type: blocks
        meaning: The [watches](#watch-fields) that the agent runs.
        reload: true
        example: [{type: nodes, args: [cat]}]
      - names: [enable_local_script_checks]
        type: boolean
        default: false
        meaning: Allows checks in configuration files to run commands.
        reload: true
      - names: [enable_script_checks]
        type: boolean
        default: false
        meaning: >-
          Allows all checks to run commands. **Without ACLs, everyone who can reach the HTTP API can then run commands
          on this machine.**
      - names: [check_update_interval]
        type: duration
        default: "5m"
        meaning: >-
          The average delay before a change of only a check's output reaches the catalog. Each delay is between 0.5 and
          1.5 times this value. After a check is registered or changes its status, the next three outputs with which it
          fails do not wait.
      - names: [check_output_max_size]
        type: integer
        default: 4096
        meaning: The number of bytes of a check's output that are kept.
      - names: [discard_check_output]
        type: boolean
        default: false
        meaning: Discards the output of checks.
      - names: [enable_agent_tls_for_checks]
        type: boolean
        default: false
        meaning: Checks use the certificate, key and CA files of `tls.internal_rpc`. See [TLS](encryption.md).
        reload: true

  - title: DNS
    introduction: "[The DNS guide](dns.md) describes the names that the agent serves."
    keys:
      - names: [domain]
        type: string
        default: "consul"
        meaning: The domain in which the agent answers queries.
      - names: [alt_domain]
        type: string
        meaning: A second domain with the same names.
      - names: [recursors, recursor]
        type: list
        meaning: The DNS servers to which other queries are forwarded. Each is an IP address with an optional port.
      - names: [dns_config.recursor_timeout]
        type: duration
        default: "2s"
        meaning: The timeout of a query to one recursor.
      - names: [dns_config.recursor_strategy]
        type: string
        default: "sequential"
        meaning: "The order in which recursors are tried: `sequential` or `random`."
        example: "random"
      - names: [dns_config.only_passing]
        type: boolean
        default: false
        meaning: Omits instances with a warning from answers, in addition to critical instances.
      - names: [dns_config.node_ttl]
        type: duration
        default: "0s"
        meaning: The TTL of answers about nodes.
      - names: [dns_config.service_ttl]
        type: map
        unset: "0 seconds"
        meaning: >-
          The TTLs of answers about services, as durations by service name. A trailing `*` in a name matches any suffix.
      - names: [dns_config.udp_answer_limit]
        type: integer
        default: 3
        meaning: The maximum number of answers in a UDP response without EDNS. A value above 8 is treated as 8.
      - names: [dns_config.a_record_limit]
        type: integer
        default: 0
        meaning: >-
          The maximum number of A, AAAA and CNAME records in the answer section. It does not limit SRV answers. `0`
          means no limit.
      - names: [dns_config.enable_truncate]
        type: boolean
        default: false
        meaning: Sets the TC bit in truncated responses, so that clients retry over TCP.
      - names: [dns_config.disable_compression]
        type: boolean
        default: false
        meaning: Turns off the compression of names in responses.
      - names: [dns_config.enable_additional_node_meta_txt]
        type: boolean
        default: true
        meaning: Adds node metadata to responses as additional TXT records.
      - names: [dns_config.soa.refresh]
        type: integer
        default: 3600
        meaning: The refresh interval in the SOA record, in seconds.
      - names: [dns_config.soa.retry]
        type: integer
        default: 600
        meaning: The retry interval in the SOA record, in seconds.
      - names: [dns_config.soa.expire]
        type: integer
        default: 86400
        meaning: The expiry time in the SOA record, in seconds.
      - names: [dns_config.soa.min_ttl]
        type: integer
        default: 0
        meaning: How many seconds resolvers may cache a negative answer.

  - title: HTTP API and web interface
    keys:
      - names: [http_config.block_endpoints]
        type: list
        meaning: The agent rejects requests whose path begins with one of these prefixes.
        example: ["/v1/kv"]
      - names: [http_config.allow_write_http_from]
        type: list
        unset: All networks
        meaning: The networks that may send write requests, in CIDR notation.
        example: ["127.0.0.0/8"]
      - names: [http_config.allowed_hosts]
        type: list
        meaning: The host names, besides `localhost`, that browsers may use to reach the API on a loopback address.
        extension: true
      - names: [http_config.response_headers, http_api_response_headers]
        type: map
        meaning: >-
          Headers to add to every response. `Access-Control-Allow-Origin` also determines which web pages may send write
          requests.
      - names: [default_query_time]
        type: duration
        default: "5m"
        meaning: How long a blocking query waits if it has no `wait` parameter.
      - names: [max_query_time]
        type: duration
        default: "10m"
        meaning: The longest time that a blocking query may wait. The agent adds up to 1/16 of the wait time as jitter.
      - names: [ui_config.enabled, ui]
        type: boolean
        unset: This machine only
        meaning: >-
          `true` serves [the web interface](operate.md#the-web-interface) to everyone who can reach the HTTP API, and
          `false` disables it.
      - names: [ui_dir]
        type: path
        meaning: Has the same effect as `ui = true`. The files in the directory are not served.

  - title: Limits
    introduction: "[Other limits](limits.md) have their own page."
    keys:
      - names: [limits.http_max_conns_per_client]
        type: integer
        default: 200
        meaning: >-
          The maximum number of HTTP connections from one address. Loopback addresses are exempt. `0` means no limit.
      - names: [limits.rpc_max_conns_per_client]
        type: integer
        unset: "100"
        meaning: The maximum number of RPC connections to a server from one address. `0` means no limit.
      - names: [limits.https_handshake_timeout]
        type: duration
        default: "5s"
        meaning: The timeout of a TLS handshake on the HTTPS port.
      - names: [limits.kv_max_value_size]
        type: integer
        default: 524288
        meaning: The maximum size of a KV value in bytes, also within a transaction. It can be at most 4 MiB.
      - names: [limits.txn_max_req_len]
        type: integer
        default: 524288
        meaning: >-
          The maximum size of a transaction in bytes. A value above 6 MiB is treated as 6 MiB. `kv_max_value_size`
          applies instead if it is larger.

  - title: Access control
    introduction: >-
      See [securing a cluster](security.md#securing-a-cluster) and [the ACL reference](acls.md). Consul used the names
      that begin with `acl_` before version 1.4. If a file has several names of one key, the name listed first takes
      precedence.
    keys:
      - names: [secure]
        type: boolean
        default: false
        meaning: >-
          Enforces secure mode on this agent, whatever the cluster's mode is. It requires a cluster key, and denies
          requests by default.
        extension: true
      - names: [acl.enabled]
        type: boolean
        unset: Not set
        meaning: >-
          Enables ACLs on this agent. The cluster's policy changes once all servers set the same value explicitly. An
          agent enforces the cluster's policy even if it sets `false`.
      - names: [acl_datacenter]
        type: string
        meaning: Enables ACLs and names the primary datacenter. `acl.enabled` and `primary_datacenter` take precedence.
      - names: [acl.default_policy, acl_default_policy]
        type: string
        default: "allow"
        meaning: >-
          Whether to `allow` or `deny` a request that no rule matches. The key applies only with `acl.enabled`. The
          request is always denied in secure mode, or if the cluster's policy is `deny`.
        example: "deny"
      - names: [acl.down_policy, acl_down_policy]
        type: string
        default: "extend-cache"
        meaning: >-
          Applies while no server is reachable. `extend-cache` and `async-cache` keep cached tokens valid, `deny`
          rejects them after `acl.token_ttl`, and `allow` keeps them valid and lets uncached tokens do everything. The
          security modes `audit` and `on` treat `allow` as `extend-cache`.
        example: "deny"
      - names: [acl.token_ttl, acl_ttl]
        type: duration
        default: "30s"
        meaning: >-
          How long the agent caches an unchanged token. [Changes take effect
          sooner](acls.md#when-a-change-takes-effect).
      - names: [acl.enable_key_list_policy, acl_enable_key_list_policy]
        type: boolean
        default: false
        meaning: >-
          Requires the `list` permission for listing KV entries. The setting applies only with `acl.enabled`, and
          `false` does not override the cluster's policy.
      - names: [acl.enable_token_persistence]
        type: boolean
        default: false
        meaning: Saves agent tokens that are set through the API in the data directory.
      - names: [acl.anonymous_reboot_lock]
        type: boolean
        default: false
        meaning: In secure mode, lets any local user take this machine's [reboot lock](reboots.md) without a token.
        extension: true
      - names: [acl.tokens.initial_management, acl.tokens.master, acl_master_token]
        type: string
        meaning: >-
          The secret of a management token, which the leader creates whenever it is missing. The leader's configuration
          must also set `acl.enabled` or `secure`.
      - names: [acl.tokens.default, acl_token]
        type: string
        meaning: The token for requests that have no token.
      - names: [acl.tokens.agent, acl_agent_token]
        type: string
        unset: "`acl.tokens.default`"
        meaning: >-
          The token with which the agent requests its `auto_encrypt` certificate. Outside secure mode, it also
          authorizes the results of `exec`, and local requests for the reboot lock that have no token. The agent needs
          no token to register its node.
      - names: [acl.tokens.agent_recovery, acl.tokens.agent_master, acl_agent_master_token]
        type: string
        meaning: A secret that grants access to this agent even while no server is reachable.
      - names: [acl.tokens.dns]
        type: string
        unset: "`acl.tokens.default`"
        meaning: >-
          The token for DNS queries. In secure mode, DNS also serves all nodes and services that the token does not
          explicitly deny.
      - names: [acl.tokens.config_file_service_registration]
        type: string
        unset: "`acl.tokens.default`"
        meaning: >-
          The token that registers the services and checks in configuration files, unless they have their own. In the
          security modes `audit` and `on`, they are registered without a token.
      - names: [acl.tokens.replication, acl_replication_token]
        type: string
        meaning: >-
          The token with which a [secondary datacenter](datacenters.md) reads the primary's ACLs. It needs `acl` write
          permission. One agent passes it to all servers.

  - title: Cluster key
    introduction: >-
      See [the cluster key](security.md#the-cluster-key). You do not need the `encrypt_verify` keys to enable encryption
      in a running cluster. If they are unset, the cluster makes the transition automatically.
    keys:
      - names: [encrypt]
        type: string
        meaning: >-
          The cluster key, as printed by `corediscover keygen`. The keyring in the data directory takes precedence,
          unless you change this value to a new key.
        example: "AQIDBAUGBwgJCgsMDQ4PEBESExQVFhcYGRobHB0eHyA="
      - names: [encrypt_file]
        type: path
        meaning: A file that contains only the cluster key. `encrypt` takes precedence.
        extension: true
      - names: [encrypt_verify_incoming]
        type: boolean
        unset: Follows the cluster
        meaning: Rejects agents that do not have the key.
      - names: [encrypt_verify_outgoing]
        type: boolean
        unset: Follows the cluster
        meaning: >-
          If `true`, the agent encrypts the gossip and RPC requests that it sends, even during the transition. Its
          identity queries and its responses to unencrypted requests can be unencrypted until it rejects agents without
          the key.
      - names: [disable_keyring_file]
        type: boolean
        default: false
        meaning: Keeps the keyring only in memory instead of in the data directory.

  - title: TLS
    introduction: >-
      `tls.defaults` applies to the HTTPS API and to RPC connections between agents, but not to gossip. `tls.https`
      overrides it for the API, and `tls.internal_rpc` overrides it between agents. A reload also reads the files again.
      See [the TLS guide](encryption.md).
    context: {ports.https: 8501, tls.defaults.ca_file: ca, tls.defaults.cert_file: cert, tls.defaults.key_file: key}
    keys:
      - names: [tls.defaults.ca_file, ca_file]
        type: path
        meaning: A PEM file with the CA certificates that verify peers.
        reload: true
      - names: [tls.defaults.ca_path, ca_path]
        type: path
        meaning: A directory of CA certificates.
        reload: true
      - names: [tls.defaults.cert_file, cert_file]
        type: path
        meaning: The agent's certificate, as a PEM file. Without one, the agent generates a certificate for HTTPS.
        reload: true
      - names: [tls.defaults.key_file, key_file]
        type: path
        meaning: The private key of the certificate. Set it together with `cert_file`.
        reload: true
      - names: [tls.defaults.verify_incoming, verify_incoming]
        type: boolean
        default: false
        meaning: Requires clients to present a certificate signed by the CA.
        reload: true
      - names: [tls.defaults.verify_outgoing, verify_outgoing]
        type: boolean
        default: false
        meaning: Requires servers to present a certificate signed by the CA.
        reload: true
      - names: [tls.defaults.verify_server_hostname, verify_server_hostname]
        type: boolean
        default: false
        meaning: >-
          Requires the name `server.<datacenter>.<domain>` in a server's certificate. It implies `verify_outgoing`.
        reload: true
      - names: [tls.defaults.tls_min_version, tls_min_version]
        type: string
        default: "TLSv1_2"
        meaning: "The oldest TLS version of the HTTPS API: `TLSv1_2` or `TLSv1_3`. Older versions are never offered."
        reload: true
        example: "TLSv1_3"
      - names: [tls.defaults.tls_cipher_suites, tls_cipher_suites]
        type: list
        unset: All supported suites
        meaning: The TLS 1.2 cipher suites of the HTTPS API. Weak and unknown suites are ignored with a warning.
        reload: true
        example: [TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256]
      - names: [tls.https.ca_file]
        type: path
        unset: From `tls.defaults`
        meaning: The CA certificates that verify HTTPS clients.
        reload: true
        context: {ports.https: 8501, tls.https.verify_incoming: true, ca_file: ca}
      - names: [tls.https.ca_path]
        type: path
        unset: From `tls.defaults`
        meaning: A directory of CA certificates that verify HTTPS clients.
        reload: true
        context: {ports.https: 8501, tls.https.verify_incoming: true, ca_file: ca}
      - names: [tls.https.cert_file]
        type: path
        unset: From `tls.defaults`
        meaning: The certificate of the HTTPS API.
        reload: true
      - names: [tls.https.key_file]
        type: path
        unset: From `tls.defaults`
        meaning: The private key of the HTTPS API.
        reload: true
      - names: [tls.https.verify_incoming]
        type: boolean
        unset: From `tls.defaults`
        meaning: Requires a certificate from HTTPS clients.
        reload: true
      - names: [tls.https.tls_min_version]
        type: string
        unset: From `tls.defaults`
        meaning: The oldest TLS version of the HTTPS API.
        reload: true
        example: "TLSv1_3"
      - names: [tls.https.tls_cipher_suites]
        type: list
        unset: From `tls.defaults`
        meaning: The TLS 1.2 cipher suites of the HTTPS API.
        reload: true
        example: [TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256]
      - names: [tls.internal_rpc.ca_file]
        type: path
        unset: From `tls.defaults`
        meaning: The CA certificates that verify other agents.
        reload: true
      - names: [tls.internal_rpc.ca_path]
        type: path
        unset: From `tls.defaults`
        meaning: A directory of CA certificates that verify other agents.
        reload: true
      - names: [tls.internal_rpc.cert_file]
        type: path
        unset: From `tls.defaults`
        meaning: The certificate for connections between agents.
        reload: true
      - names: [tls.internal_rpc.key_file]
        type: path
        unset: From `tls.defaults`
        meaning: The private key for connections between agents.
        reload: true
      - names: [tls.internal_rpc.verify_incoming]
        type: boolean
        unset: From `tls.defaults`
        meaning: Requires a certificate from agents that connect to this server.
        reload: true
      - names: [tls.internal_rpc.verify_outgoing]
        type: boolean
        unset: From `tls.defaults`
        meaning: Requires a certificate from servers.
        reload: true
      - names: [tls.internal_rpc.verify_server_hostname]
        type: boolean
        unset: From `tls.defaults`
        meaning: Verifies the name in a server's certificate.
        reload: true
      - names: [verify_incoming_https]
        type: boolean
        default: false
        meaning: Enables `verify_incoming` for the HTTPS API. `false` does not disable it.
        reload: true
      - names: [verify_incoming_rpc]
        type: boolean
        default: false
        meaning: Enables `verify_incoming` between agents. `false` does not disable it.
        reload: true

  - title: Cluster CA
    introduction: >-
      New clusters have [a CA](encryption.md) by default. With ACLs, `auto_encrypt` also needs a cluster key.
    keys:
      - names: [connect]
        type: block
        meaning: The [settings of the cluster CA](#connect-fields).
        example: {enabled: true}
      - names: [auto_encrypt.allow_tls]
        type: boolean
        default: false
        meaning: On a server, issues certificates to client agents. It also enables the CA.
      - names: [auto_encrypt.tls]
        type: boolean
        default: false
        meaning: >-
          On a client, obtains the agent's certificate from a server. The client starts before it has the certificate. A
          reload fails if this key has changed.
      - names: [auto_encrypt.dns_san]
        type: list
        meaning: Additional DNS names in the client's certificate.
      - names: [auto_encrypt.ip_san]
        type: list
        meaning: Additional IP addresses in the client's certificate.
      - names: [default_intention_policy]
        type: string
        unset: The default ACL policy
        meaning: >-
          Whether `/v1/agent/connect/authorize` admits the clients of [Connect-native
          services](encryption.md#connect-native-services): `allow` or `deny`. A stored intention that restricts any
          client of a service denies all of its clients.
        example: "deny"

  - title: Other datacenters
    introduction: >-
      See [several datacenters](datacenters.md). Without a WAN join address, an invalid value of these keys is only a
      warning, and keeps the WAN port closed.
    keys:
      - names: [retry_join_wan, start_join_wan]
        type: list
        meaning: The addresses of servers in other datacenters to join.
      - names: [retry_interval_wan]
        type: duration
        default: "30s"
        meaning: The longest interval between attempts to join another datacenter.
      - names: [primary_datacenter]
        type: string
        meaning: The datacenter that owns the ACL policies, the roles, the global tokens and the trust domain.
      - names: [serf_wan, serf_wan_bind]
        type: address
        unset: "`bind_addr`"
        meaning: The address on which a server listens for other datacenters.
      - names: [advertise_addr_wan]
        type: address
        unset: "`serf_wan` if set to one address, else `advertise_addr`"
        meaning: The address at which other datacenters reach this machine.
      - names: [ports.serf_wan]
        type: integer
        default: 8302
        meaning: The TCP port for other datacenters. `-1` disables it.
      - names: [serf_wan_allowed_cidrs]
        type: list
        unset: All networks
        meaning: The networks from which other datacenters may connect, in CIDR notation.
        example: ["127.0.0.0/8"]
      - names: [translate_wan_addrs]
        type: boolean
        default: false
        meaning: Returns the nodes and services of other datacenters with their WAN addresses.
      - names: [dns_config.max_stale]
        type: duration
        default: "87600h"
        meaning: How long DNS serves the names of an unreachable datacenter. It does not apply to local names.

  - title: Logging
    introduction: The agent always logs to standard error, even if it has other destinations.
    context: {log_file: agent.log}
    keys:
      - names: [log_level]
        type: string
        default: "info"
        meaning: "The least severe level to log: `trace`, `debug`, `info`, `warn` or `error`."
        reload: true
        example: "debug"
      - names: [log_json]
        type: boolean
        default: false
        meaning: Writes the log as JSON lines.
      - names: [log_file]
        type: path
        meaning: A file or directory to which the agent also logs.
      - names: [log_rotate_bytes]
        type: integer
        default: 0
        meaning: The size at which the log file is rotated. `0` means no limit.
      - names: [log_rotate_duration]
        type: duration
        default: "24h"
        meaning: The age at which the log file is rotated.
      - names: [log_rotate_max_files]
        type: integer
        default: 0
        meaning: The number of rotated files to keep. `0` keeps all of them, and `-1` keeps none.
      - names: [enable_syslog]
        type: boolean
        default: false
        meaning: Also logs to syslog.
      - names: [syslog_facility]
        type: string
        default: "LOCAL0"
        meaning: The syslog facility, such as `DAEMON`.
        example: "DAEMON"
        context: {enable_syslog: true}

  - title: Telemetry
    introduction: See [monitoring](monitoring.md) and [the list of metrics](metrics.md).
    keys:
      - names: [telemetry.prometheus_retention_time]
        type: duration
        default: "0s"
        meaning: Any duration above zero enables the Prometheus format of `/v1/agent/metrics`.
      - names: [telemetry.metrics_prefix, statsite_prefix]
        type: string
        default: "consul"
        meaning: The prefix of metric names.
      - names: [telemetry.disable_hostname]
        type: boolean
        unset: "`false` for pushed gauges, else `true`"
        meaning: Omits the host name from the names of gauges.
      - names: [telemetry.prefix_filter]
        type: list
        meaning: >-
          Prefixes of the metrics to report (`+consul.raft`) or to omit (`-consul.http`). The longest matching prefix
          applies.
        example: ["-consul.http"]
      - names: [telemetry.filter_default]
        type: boolean
        default: true
        meaning: Reports the metrics that match no prefix in `prefix_filter`.
      - names: [telemetry.statsd_address, statsd_addr]
        type: string
        meaning: The `host:port` of a statsd server to push metrics to.
      - names: [telemetry.statsite_address, statsite_addr]
        type: string
        meaning: The `host:port` of a statsite server to push metrics to.
      - names: [telemetry.dogstatsd_addr, dogstatsd_addr]
        type: string
        meaning: The `host:port` of a DogStatsD server to push metrics to.
      - names: [telemetry.dogstatsd_tags, dogstatsd_tags]
        type: list
        meaning: Tags to add to every DogStatsD metric.

  - title: Service fields
    block: service
    introduction: >-
      These are the fields of a `service` block or an element of `services`. The HTTP API's spellings, such as
      `EnableTagOverride`, are accepted too. [The guide to services](services.md) has examples.
    context: {service.name: web}
    keys:
      - names: [name]
        type: string
        unset: Required
        meaning: The name under which clients look up the service.
      - names: [id]
        type: string
        unset: "`name`"
        meaning: The ID of this instance, which must be unique on the node.
      - names: [tags]
        type: list
        meaning: Tags by which clients can select instances.
      - names: [address]
        type: string
        unset: The node's address
        meaning: The IP address or host name of the instance.
      - names: [port]
        type: integer
        default: 0
        meaning: The port of the instance.
      - names: [ports]
        type: blocks
        meaning: >-
          Named ports, each with `name` and `port`. The one with `default = true` applies if `port` is unset. Each is
          returned as the tagged address `port_NAME`.
        example: [{name: http, port: 80, default: true}]
      - names: [socket_path]
        type: path
        meaning: The Unix socket on which the instance listens.
      - names: [tagged_addresses]
        type: block
        meaning: Additional addresses by name, such as `wan`. Each has an `address` and a `port`.
        example: {wan: {address: 127.0.0.2, port: 80}}
      - names: [meta]
        type: map
        meaning: Metadata of the instance.
      - names: [check]
        type: block
        meaning: One [health check](#check-fields).
        example: {ttl: 10s}
      - names: [checks]
        type: blocks
        meaning: Several health checks.
        example: [{ttl: 10s}]
      - names: [weights.passing]
        type: integer
        default: 1
        meaning: The weight in SRV records while the instance is passing.
      - names: [weights.warning]
        type: integer
        default: 1
        meaning: The weight in SRV records while the instance has a warning.
      - names: [enable_tag_override]
        type: boolean
        default: false
        meaning: Keeps tags that were changed through the catalog API, instead of restoring `tags`.
      - names: [token]
        type: string
        meaning: The ACL token that registers the service. The security modes `audit` and `on` do not require one.
      - names: [connect.native]
        type: boolean
        default: false
        meaning: >-
          Marks a [Connect-native service](encryption.md#connect-native-services). A sidecar in `connect` is ignored
          with a warning.
      - names: [kind]
        type: string
        meaning: The kind of a proxy or gateway. It is only stored and returned.
        example: ""
      - names: [proxy]
        type: block
        meaning: The settings of a proxy. They are only stored and returned.
        example: {destination_service_name: db}
        context: {service.name: web, service.port: 80, service.kind: connect-proxy}
      - names: [locality]
        type: block
        meaning: The region and zone. They are only stored and returned.
        example: {region: west}

  - title: Check fields
    block: check
    introduction: >-
      These are the fields of a `check` block or an element of `checks`, at the top level or in a service. A check needs
      one of `http`, `tcp`, `udp`, `grpc`, `h2ping`, `args`, `script`, `os_service`, `ttl` or an alias. Checks that run
      commands also need `enable_local_script_checks` or `enable_script_checks`. The thresholds for consecutive results
      do not apply to a check's first result, or to TTL and alias checks.
    context: {check.name: web, check.http: "http://localhost/", check.interval: 10s}
    keys:
      - names: [name]
        type: string
        unset: "`id`; generated in a service"
        meaning: The name of the check. A top-level check needs `name` or `id`.
      - names: [id, check_id]
        type: string
        unset: "`name`; `service:<id>` in a service"
        meaning: >-
          The ID, which must be unique on the node. If a service has several checks, their default IDs get the suffixes
          `:1`, `:2` and so on.
      - names: [service_id]
        type: string
        meaning: The instance that a top-level check belongs to. Without it, the check applies to the whole node.
      - names: [service_name]
        type: string
        meaning: Has no effect.
      - names: [notes]
        type: string
        meaning: A description for people.
      - names: [status]
        type: string
        unset: Critical
        meaning: "The status before the first result: `passing`, `warning` or `critical`."
        example: "passing"
      - names: [token]
        type: string
        meaning: >-
          The ACL token that registers the check, and with which an alias check reads its target. A check of a service
          uses the service's token by default.
      - names: [interval]
        type: duration
        meaning: The time between runs, at least one second. It is required except for TTL and alias checks.
      - names: [timeout]
        type: duration
        unset: "10 seconds; 30 for commands and `os_service`"
        meaning: The timeout of one run.
      - names: [http]
        type: string
        meaning: The URL to request. A 2xx status is passing, 429 is a warning, and anything else is critical.
      - names: [method]
        type: string
        unset: GET
        meaning: The method of the HTTP request.
      - names: [header]
        type: block
        meaning: The headers of the HTTP request, each with a list of values.
        example: {Accept: [text/plain]}
      - names: [body]
        type: string
        meaning: The body of the HTTP request.
      - names: [disable_redirects]
        type: boolean
        default: false
        meaning: Does not follow HTTP redirects.
      - names: [tcp]
        type: string
        meaning: The `host:port` that must accept a TCP connection.
      - names: [tcp_use_tls]
        type: boolean
        default: false
        meaning: Also performs a TLS handshake in a TCP check.
        context: {check.name: web, check.tcp: "localhost:80", check.interval: 10s}
      - names: [udp]
        type: string
        meaning: The `host:port` to send a datagram to. The check is critical if the port is closed.
      - names: [grpc]
        type: string
        meaning: The `host:port` or `host:port/service` to query with the gRPC health checking protocol.
      - names: [grpc_use_tls]
        type: boolean
        default: false
        meaning: Uses TLS in a gRPC check.
        context: {check.name: web, check.grpc: "localhost:80", check.interval: 10s}
      - names: [h2ping]
        type: string
        meaning: The `host:port` to send an HTTP/2 ping to.
      - names: [h2ping_use_tls]
        type: boolean
        default: true
        meaning: Uses TLS for the HTTP/2 ping.
        context: {check.name: web, check.h2ping: "localhost:80", check.interval: 10s}
      - names: [tls_server_name]
        type: string
        unset: The target's host
        meaning: The name that the target's certificate must have.
      - names: [tls_skip_verify]
        type: boolean
        default: false
        meaning: Does not verify the target's certificate.
      - names: [args, script_args]
        type: list
        meaning: >-
          The program to run, and its arguments. Exit status 0 is passing, 1 is a warning, and anything else is
          critical.
      - names: [script]
        type: string
        meaning: A shell command to run if `args` is unset.
      - names: [shell]
        type: path
        default: "/bin/sh"
        meaning: The shell that runs `script`.
        context: {check.name: web, check.script: date, check.interval: 10s, enable_local_script_checks: true}
      - names: [docker_container_id]
        type: string
        meaning: The ID or name of the container in which the command runs.
      - names: [os_service]
        type: string
        meaning: The systemd unit to check.
      - names: [ttl]
        type: duration
        meaning: >-
          The application reports its own status through the HTTP API. The check becomes critical after this long
          without a report.
        context: {check.name: web}
      - names: [alias_service]
        type: string
        meaning: The ID of the instance whose health this check mirrors.
        context: {check.name: web}
      - names: [alias_node]
        type: string
        unset: This node
        meaning: The node of `alias_service`. Without `alias_service`, the check mirrors the node's health.
        context: {check.name: web}
      - names: [success_before_passing]
        type: integer
        default: 0
        meaning: The number of consecutive successes before the check passes. A warning counts as a success.
      - names: [failures_before_critical]
        type: integer
        default: 0
        meaning: The number of consecutive failures before the check becomes critical.
      - names: [failures_before_warning]
        type: integer
        unset: "`failures_before_critical`"
        meaning: >-
          The number of consecutive failures before the check has a warning. It cannot exceed
          `failures_before_critical`.
        context: {check.name: web, check.ttl: 10s, check.failures_before_critical: 9}
      - names: [deregister_critical_service_after]
        type: duration
        unset: Never
        meaning: Deregisters the service once the check has been critical for this long, at least one minute.
      - names: [output_max_size]
        type: integer
        unset: "`check_output_max_size`"
        meaning: A smaller limit for this check's output, in bytes.

  - title: Watch fields
    block: watches
    introduction: >-
      Each element of `watches` needs a `type` and one handler: `args`, `handler`, or `http_handler_config` with
      `handler_type = "http"`. A handler runs as the agent's user, but without the capability to bind privileged ports.
      [The KV guide](kv.md) has examples. Watches of Consul's types `agent_service` and `connect_proxy_config` are
      ignored with a warning.
    context: {watches.type: service, watches.service: web, watches.args: [cat]}
    keys:
      - names: [type]
        type: string
        unset: Required
        meaning: >-
          The data to watch: `key`, `keyprefix`, `services`, `nodes`, `service`, `checks`, `event`, `connect_roots` or
          `connect_leaf`.
        example: "checks"
      - names: [key]
        type: string
        meaning: The KV entry to watch. The type `key` requires it.
        context: {watches.type: key, watches.args: [cat]}
      - names: [prefix]
        type: string
        meaning: The KV prefix to watch. The type `keyprefix` requires it.
        context: {watches.type: keyprefix, watches.args: [cat]}
      - names: [service]
        type: string
        meaning: The service to watch. It is required for `service` and `connect_leaf`, and optional for `checks`.
      - names: [tag]
        type: list
        meaning: Limits a `service` watch to instances with all of these tags.
      - names: [passingonly]
        type: boolean
        default: false
        meaning: Limits a `service` watch to passing instances.
      - names: [state]
        type: string
        default: "any"
        meaning: Limits a `checks` watch to checks with this status. It cannot be combined with `service`.
        context: {watches.type: checks, watches.args: [cat]}
      - names: [name]
        type: string
        unset: All events
        meaning: Limits an `event` watch to events with this name.
        context: {watches.type: event, watches.args: [cat]}
      - names: [filter]
        type: string
        meaning: A filter expression for the types `services`, `nodes`, `service` and `checks`.
      - names: [datacenter]
        type: string
        unset: The agent's datacenter
        meaning: The datacenter to query.
      - names: [token]
        type: string
        meaning: >-
          The ACL token for the queries. Without one, the watch uses `acl.tokens.default`. In secure mode, such a watch
          can read everything in its datacenter, unless ACLs are enabled explicitly and a default token is set.
      - names: [stale]
        type: boolean
        default: false
        meaning: Has no effect.
      - names: [args]
        type: list
        meaning: The program to run on each change, and its arguments. It receives the data as JSON on standard input.
      - names: [handler]
        type: string
        meaning: A shell command to run instead of `args`.
        context: {watches.type: nodes}
      - names: [handler_type]
        type: string
        default: "script"
        meaning: "`script` runs a command, and `http` sends the request in `http_handler_config`."
        example: "script"
      - names: [http_handler_config.path]
        type: string
        meaning: The URL to send the data to. An HTTP handler requires it.
        context: {watches.type: nodes, watches.handler_type: http, watches.http_handler_config.path: "http://localhost"}
      - names: [http_handler_config.method]
        type: string
        default: "POST"
        meaning: The method of the request.
        context: {watches.type: nodes, watches.handler_type: http, watches.http_handler_config.path: "http://localhost"}
      - names: [http_handler_config.header]
        type: block
        meaning: Additional headers, each with a list of values.
        example: {Accept: [text/plain]}
        context: {watches.type: nodes, watches.handler_type: http, watches.http_handler_config.path: "http://localhost"}
      - names: [http_handler_config.timeout]
        type: duration
        default: "10s"
        meaning: The timeout of the request.
        context: {watches.type: nodes, watches.handler_type: http, watches.http_handler_config.path: "http://localhost"}
      - names: [http_handler_config.tls_skip_verify]
        type: boolean
        default: false
        meaning: Does not verify the server's certificate.
        context: {watches.type: nodes, watches.handler_type: http, watches.http_handler_config.path: "http://localhost"}

  - title: Connect fields
    block: connect
    introduction: These are the fields of the top-level `connect` block. Its other fields have no effect.
    keys:
      - names: [enabled]
        type: boolean
        unset: Only for a new cluster
        meaning: Creates the CA when this server leads a cluster that has none.
      - names: [ca_config.leaf_cert_ttl]
        type: duration
        unset: "Unchanged; 72 hours for a new CA"
        meaning: The lifetime of issued certificates, from `10s` to `8760h`.
      - names: [ca_config.cluster_id]
        type: string
        unset: Generated
        meaning: The UUID in the trust domain of a new CA.
        example: "11111111-2222-4333-8444-555555555555"

# Notes on keys without effect. The page takes the remaining ones from `KEYS`.
ignored:
  - names: [acl.enable_token_replication, enable_acl_replication]
    note: A secondary datacenter always replicates tokens.
  - names: [tls.internal_rpc.tls_min_version, tls.internal_rpc.tls_cipher_suites]
    note: TLS connections between agents always use TLS 1.3.
  - names: [ui_content_path, ui_config.content_path, ui_config.dir, ui_config.dashboard_url_templates,
            ui_config.hcp_enabled, ui_config.metrics_provider, ui_config.metrics_provider_files,
            ui_config.metrics_provider_options_json, ui_config.metrics_proxy]
    note: corediscover has its own web interface, which is always at `/ui/`.
  - names: [log_sublevels]
    note: "`log_level` applies to all subsystems."
  - names: [dns_config.allow_stale, dns_config.use_cache, dns_config.cache_max_age, dns_config.prefer_namespace]
    note: DNS answers always come from the agent's local catalog.
  - names: [retry_max_wan, reconnect_timeout_wan]
    note: An unreachable datacenter is retried until it is removed.
  - names: [http_config.read_timeout, http_config.read_header_timeout, http_config.write_timeout,
            http_config.idle_timeout]
    note: The HTTP server has [its own timeouts](limits.md).
  - names: [disable_kv_key_validation]
    note: Any string can be a key.
  - names: [enable_xds_load_balancing, federation_state_anti_entropy_sync_interval, primary_gateways_interval]
    note: There are no Envoy proxies or mesh gateways.
  - names: [addresses.grpc, addresses.grpc_tls, ports.grpc, ports.grpc_tls, tls.grpc]
    note: There is no gRPC port.
  - names: [locality, audit, reporting, config_entries, enable_central_service_config, peering, xds, partition, segment,
            segments, license_path, snapshot_agent, cloud, experiments, atlas_acl_token, atlas_endpoint,
            atlas_infrastructure, atlas_join, atlas_token]
    note: Service mesh, cluster peering and Consul Enterprise features are out of scope.
  - names: [retry_max, rejoin_after_leave]
    note: An agent always rejoins its cluster, and retries until it succeeds.
