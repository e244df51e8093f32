#cloud-config
# Written by `corediscover cloud-config`. Use this file unchanged on every machine, including replacements.
# The first 3 machines become servers. CoreOS applies the file at every boot.
# BEFORE THE FIRST BOOT: replace <token> with the token from `curl "https://discovery.etcd.io/new?size=3"`, or
# regenerate this file with --discovery URL. Until <token> is replaced, etcd2 fails to start and logs the reason.
coreos:
  etcd2:
    discovery: "https://discovery.etcd.io/<token>"
    advertise_client_urls: "http://$private_ipv4:2379"
    initial_advertise_peer_urls: "http://$private_ipv4:2380"
    listen_client_urls: "http://127.0.0.1:2379,http://$private_ipv4:2379"
    listen_peer_urls: "http://$private_ipv4:2380"
  fleet:
    public_ip: "$private_ipv4"
    etcd_servers: "http://127.0.0.1:2379"
  units:
    - name: "docker.service"
      command: "start"
    - name: "etcd2.service"
      command: "start"
      drop_ins:
        - name: "10-checks.conf"
          content: |
            [Service]
            EnvironmentFile=/etc/environment
            ExecStartPre=/bin/sh -c 'test -n "$$COREOS_PRIVATE_IPV4" || { echo "COREOS_PRIVATE_IPV4 in /etc/environment is empty: this machine does not know its address" >&2; exit 1; }'
            ExecStartPre=/bin/sh -c 'case "$$ETCD_DISCOVERY" in *"<token>") echo "the discovery URL still contains <token>: replace it in the user-data" >&2; exit 1;; esac'
    - name: "fleet.service"
      command: "start"
    - name: "corediscover-agent.service"
      command: "start"
      content: |
        # Written by corediscover, for systemd 219 and later. This file is identical on every machine in the cluster.
        [Unit]
        Description=corediscover agent: cluster membership, service catalog, HTTP API and DNS
        Wants=network-online.target corediscover-resolved.service
        After=network-online.target coreos-metadata.service afterburn.service docker.service etcd2.service etcd.service etcd-member.service
        AssertFileIsExecutable=/opt/bin/corediscover

        [Service]
        Type=notify
        StartLimitInterval=0
        TimeoutStartSec=0
        TimeoutStopSec=30
        KillMode=mixed
        Environment=COREDISCOVER_WAN_CLOSED=true
        PermissionsStartOnly=yes
        ExecStartPre=/bin/sh -c 'id -u corediscover >/dev/null 2>&1 || \
          useradd --system --user-group --no-create-home --home-dir /var/lib/corediscover --shell /bin/false corediscover || \
          id -u corediscover >/dev/null'
        Environment=COREDISCOVER_USER=corediscover
        ExecStartPre=/bin/sh -c 'cd /var/lib || exit 1; \
          case "$$(readlink corediscover)" in private/corediscover|/var/lib/private/corediscover) rm corediscover;; esac; \
          test -e corediscover || test ! -d private/corediscover || mv private/corediscover corediscover; \
          mkdir -p corediscover && chmod 0700 corediscover/ && \
          { test "$$(stat -c %%U corediscover/)" = corediscover || chown -R corediscover:corediscover corediscover/; }'
        ExecStart=/opt/bin/corediscover bootstrap \
          --etcd http://127.0.0.1:2379 \
          --machine-id-file /etc/machine-id \
          --advertise private \
          --expect 3 \
          --data-dir /var/lib/corediscover \
          -- -datacenter dc1 -dns-port 53
        ExecReload=/bin/kill -HUP $MAINPID
        Restart=on-failure
        RestartSec=2
        LimitNOFILE=65536
        CapabilityBoundingSet=CAP_NET_BIND_SERVICE CAP_SETGID CAP_SETUID
        NoNewPrivileges=yes
        ProtectSystem=yes
        ProtectHome=yes
        PrivateTmp=yes
        PrivateDevices=yes
        RestrictAddressFamilies=AF_UNIX AF_INET AF_INET6 AF_NETLINK
        SystemCallArchitectures=native
        SystemCallFilter=~acct add_key adjtimex chroot clock_adjtime clock_settime delete_module finit_module init_module ioperm iopl kexec_load keyctl lookup_dcookie mount open_by_handle_at perf_event_open pivot_root process_vm_readv process_vm_writev ptrace quotactl reboot request_key setdomainname sethostname settimeofday swapoff swapon syslog umount2 uselib ustat vhangup setns unshare
        SystemCallErrorNumber=EPERM
        UMask=0077

        [Install]
        WantedBy=multi-user.target
    - name: "corediscover-registrator.service"
      command: "start"
      content: |
        # Written by corediscover, for systemd 219 and later. This file is identical on every machine in the cluster.
        [Unit]
        Description=corediscover registrator: registers Docker containers as services
        Wants=docker.service corediscover-agent.service
        After=docker.service corediscover-agent.service
        AssertFileIsExecutable=/opt/bin/corediscover

        [Service]
        StartLimitInterval=0
        PermissionsStartOnly=yes
        ExecStartPre=/bin/sh -c 'id -u corediscover >/dev/null 2>&1 || \
          useradd --system --user-group --no-create-home --home-dir /var/lib/corediscover --shell /bin/false corediscover || \
          id -u corediscover >/dev/null'
        Environment=COREDISCOVER_USER=corediscover
        Environment=DOCKER_HOST=unix:///var/run/docker.sock
        ExecStart=/opt/bin/corediscover registrator consul://127.0.0.1:8500
        Restart=always
        RestartSec=2
        SupplementaryGroups=docker
        CapabilityBoundingSet=CAP_SETGID CAP_SETUID
        NoNewPrivileges=yes
        ProtectSystem=yes
        ProtectHome=yes
        PrivateTmp=yes
        PrivateDevices=yes
        RestrictAddressFamilies=AF_UNIX AF_INET AF_INET6 AF_NETLINK
        SystemCallArchitectures=native
        SystemCallFilter=~acct add_key adjtimex chroot clock_adjtime clock_settime delete_module finit_module init_module ioperm iopl kexec_load keyctl lookup_dcookie mount open_by_handle_at perf_event_open pivot_root process_vm_readv process_vm_writev ptrace quotactl reboot request_key setdomainname sethostname settimeofday swapoff swapon syslog umount2 uselib ustat vhangup setns unshare
        SystemCallErrorNumber=EPERM
        UMask=0077

        [Install]
        WantedBy=multi-user.target
    - name: "corediscover-containers.service"
      command: "start"
      content: |
        # Written by corediscover, for systemd 219 and later. This file is identical on every machine in the cluster.
        [Unit]
        Description=corediscover: sets up DNS for containers before Docker starts
        After=systemd-resolved.service systemd-networkd.service
        Before=docker.service podman-restart.service
        ConditionPathIsDirectory=/run/systemd/resolve
        ConditionFileIsExecutable=/opt/bin/corediscover

        [Service]
        Type=oneshot
        RemainAfterExit=yes
        TimeoutStartSec=30
        ExecStart=-/opt/bin/corediscover resolved restore
        CapabilityBoundingSet=CAP_NET_ADMIN
        NoNewPrivileges=yes
        ProtectSystem=yes
        ProtectHome=yes
        PrivateTmp=yes
        PrivateDevices=yes
        RestrictAddressFamilies=AF_UNIX AF_INET AF_INET6 AF_NETLINK
        SystemCallArchitectures=native
        SystemCallFilter=~acct add_key adjtimex chroot clock_adjtime clock_settime delete_module finit_module init_module ioperm iopl kexec_load keyctl lookup_dcookie mount open_by_handle_at perf_event_open pivot_root process_vm_readv process_vm_writev ptrace quotactl reboot request_key setdomainname sethostname settimeofday swapoff swapon syslog umount2 uselib ustat vhangup setns unshare
        SystemCallErrorNumber=EPERM
        UMask=0077

        [Install]
        WantedBy=multi-user.target
    - name: "corediscover-resolved.service"
      command: "start"
      content: |
        # Written by corediscover, for systemd 219 and later. This file is identical on every machine in the cluster.
        [Unit]
        Description=corediscover: configures systemd-resolved to use the local agent
        Wants=corediscover-agent.service
        After=systemd-resolved.service docker.service corediscover-containers.service
        PartOf=corediscover-agent.service
        ConditionPathIsDirectory=/run/systemd/resolve
        AssertFileIsExecutable=/opt/bin/corediscover

        [Service]
        Type=oneshot
        StartLimitInterval=0
        RemainAfterExit=yes
        TimeoutStartSec=90
        ExecStart=/opt/bin/corediscover resolved apply --dns-port 53
        ExecStart=-/opt/bin/corediscover resolved apply --dns-port 53 --docker --restart-docker idle
        ExecStopPost=-/opt/bin/corediscover resolved remove --no-block
        CapabilityBoundingSet=CAP_NET_ADMIN CAP_SYS_ADMIN
        NoNewPrivileges=yes
        ProtectSystem=yes
        ProtectHome=yes
        PrivateTmp=yes
        PrivateDevices=yes
        RestrictAddressFamilies=AF_UNIX AF_INET AF_INET6 AF_NETLINK
        SystemCallArchitectures=native
        SystemCallFilter=~acct add_key adjtimex chroot clock_adjtime clock_settime delete_module finit_module init_module ioperm iopl kexec_load keyctl lookup_dcookie mount open_by_handle_at perf_event_open pivot_root process_vm_readv process_vm_writev ptrace quotactl reboot request_key setdomainname sethostname settimeofday swapoff swapon syslog umount2 uselib ustat vhangup
        SystemCallErrorNumber=EPERM
        UMask=0077

        [Install]
        WantedBy=multi-user.target
