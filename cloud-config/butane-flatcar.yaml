# Written by `corediscover butane`. Translate it to Ignition with `butane --strict`, or merge it into your own config. Use the
# result unchanged on every machine, including replacements. The first 3 machines become servers.
variant: "flatcar"
version: "1.0.0"
systemd:
  units:
    - name: "corediscover-agent.service"
      enabled: true
      contents: |
        # Written by corediscover, for systemd 239 and later. This file is identical on every machine in the cluster.
        [Unit]
        Description=corediscover agent: cluster membership, service catalog, HTTP API and DNS
        Wants=network-online.target corediscover-resolved.service
        After=network-online.target coreos-metadata.service afterburn.service docker.service etcd2.service etcd.service etcd-member.service
        AssertFileIsExecutable=/opt/bin/corediscover
        StartLimitIntervalSec=0

        [Service]
        Type=notify
        TimeoutStartSec=0
        TimeoutStopSec=30
        KillMode=mixed
        RestartKillSignal=SIGINT
        Environment=COREDISCOVER_SKIP_LEAVE_ON_INTERRUPT=true
        Environment=COREDISCOVER_WAN_CLOSED=true
        ExecStart=/opt/bin/corediscover bootstrap \
          --etcd http://127.0.0.1:2379 \
          --machine-id-file /etc/machine-id \
          --advertise auto \
          --expect 3 \
          --data-dir /var/lib/corediscover \
          -- -datacenter dc1
        ExecReload=/bin/kill -HUP $MAINPID
        Restart=on-failure
        RestartSec=2
        LimitNOFILE=65536
        DynamicUser=yes
        StateDirectory=corediscover
        StateDirectoryMode=0700
        AmbientCapabilities=CAP_NET_BIND_SERVICE
        CapabilityBoundingSet=CAP_NET_BIND_SERVICE
        NoNewPrivileges=yes
        ProtectSystem=strict
        ProtectHome=yes
        PrivateTmp=yes
        PrivateDevices=yes
        ProtectHostname=yes
        ProtectClock=yes
        ProtectKernelTunables=yes
        ProtectKernelModules=yes
        ProtectKernelLogs=yes
        ProtectControlGroups=yes
        RestrictAddressFamilies=AF_UNIX AF_INET AF_INET6 AF_NETLINK
        RestrictNamespaces=yes
        RestrictRealtime=yes
        RestrictSUIDSGID=yes
        LockPersonality=yes
        MemoryDenyWriteExecute=yes
        SystemCallArchitectures=native
        SystemCallFilter=@system-service
        SystemCallFilter=~@privileged
        SystemCallErrorNumber=EPERM
        UMask=0077

        [Install]
        WantedBy=multi-user.target
    - name: "corediscover-registrator.service"
      enabled: true
      contents: |
        # Written by corediscover, for systemd 239 and later. This file is identical on every machine in the cluster.
        [Unit]
        Description=corediscover registrator: registers Docker containers as services
        Wants=docker.service corediscover-agent.service
        After=docker.service corediscover-agent.service
        AssertFileIsExecutable=/opt/bin/corediscover
        StartLimitIntervalSec=0

        [Service]
        Environment=DOCKER_HOST=unix:///var/run/docker.sock
        ExecStart=/opt/bin/corediscover registrator consul://127.0.0.1:8500
        Restart=always
        RestartSec=2
        DynamicUser=yes
        SupplementaryGroups=docker
        CapabilityBoundingSet=
        NoNewPrivileges=yes
        ProtectSystem=strict
        ProtectHome=yes
        PrivateTmp=yes
        PrivateDevices=yes
        ProtectHostname=yes
        ProtectClock=yes
        ProtectKernelTunables=yes
        ProtectKernelModules=yes
        ProtectKernelLogs=yes
        ProtectControlGroups=yes
        RestrictAddressFamilies=AF_UNIX AF_INET AF_INET6 AF_NETLINK
        RestrictNamespaces=yes
        RestrictRealtime=yes
        RestrictSUIDSGID=yes
        LockPersonality=yes
        MemoryDenyWriteExecute=yes
        SystemCallArchitectures=native
        SystemCallFilter=@system-service
        SystemCallFilter=~@privileged
        SystemCallErrorNumber=EPERM
        UMask=0077

        [Install]
        WantedBy=multi-user.target
    - name: "corediscover-containers.service"
      enabled: true
      contents: |
        # Written by corediscover, for systemd 239 and later. This file is identical on every machine in the cluster.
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
        ReadWritePaths=/run/systemd
        NoNewPrivileges=yes
        ProtectSystem=strict
        ProtectHome=yes
        PrivateTmp=yes
        PrivateDevices=yes
        ProtectHostname=yes
        ProtectClock=yes
        ProtectKernelTunables=yes
        ProtectKernelModules=yes
        ProtectKernelLogs=yes
        ProtectControlGroups=yes
        RestrictAddressFamilies=AF_UNIX AF_INET AF_INET6 AF_NETLINK
        RestrictNamespaces=yes
        RestrictRealtime=yes
        RestrictSUIDSGID=yes
        LockPersonality=yes
        MemoryDenyWriteExecute=yes
        SystemCallArchitectures=native
        SystemCallFilter=@system-service
        SystemCallFilter=~@privileged
        SystemCallErrorNumber=EPERM
        UMask=0077

        [Install]
        WantedBy=multi-user.target
    - name: "corediscover-resolved.service"
      enabled: true
      contents: |
        # Written by corediscover, for systemd 239 and later. This file is identical on every machine in the cluster.
        [Unit]
        Description=corediscover: configures systemd-resolved to use the local agent
        Wants=corediscover-agent.service
        After=systemd-resolved.service docker.service corediscover-containers.service
        PartOf=corediscover-agent.service
        ConditionPathIsDirectory=/run/systemd/resolve
        AssertFileIsExecutable=/opt/bin/corediscover
        StartLimitIntervalSec=0

        [Service]
        Type=oneshot
        RemainAfterExit=yes
        TimeoutStartSec=90
        ExecStart=/opt/bin/corediscover resolved apply
        ExecStart=-/opt/bin/corediscover resolved apply --docker --restart-docker idle
        ExecStopPost=-/opt/bin/corediscover resolved remove --no-block
        CapabilityBoundingSet=CAP_NET_ADMIN CAP_SYS_ADMIN
        ReadWritePaths=/run/systemd
        ConfigurationDirectory=docker
        NoNewPrivileges=yes
        ProtectSystem=strict
        ProtectHome=yes
        PrivateTmp=yes
        PrivateDevices=yes
        ProtectHostname=yes
        ProtectClock=yes
        ProtectKernelTunables=yes
        ProtectKernelModules=yes
        ProtectKernelLogs=yes
        ProtectControlGroups=yes
        RestrictAddressFamilies=AF_UNIX AF_INET AF_INET6 AF_NETLINK
        RestrictNamespaces=net
        RestrictRealtime=yes
        RestrictSUIDSGID=yes
        LockPersonality=yes
        MemoryDenyWriteExecute=yes
        SystemCallArchitectures=native
        SystemCallFilter=@system-service
        SystemCallFilter=~@privileged
        SystemCallErrorNumber=EPERM
        UMask=0077

        [Install]
        WantedBy=multi-user.target
