#cloud-config
# Written by `corediscover cloud-init`, for Debian, Ubuntu and other systems with cloud-init, systemd 239 or later, and apt.
# Use this file unchanged on every machine, including replacements. The first 3 machines become servers.
write_files:
  - path: "/etc/systemd/system/corediscover-packages.service"
    permissions: "0644"
    content: |
      # Written by corediscover. This file is identical on every machine in the cluster.
      [Unit]
      Description=corediscover: installs missing programs: dockerd, resolvectl
      Wants=network-online.target
      After=network-online.target

      [Service]
      Type=oneshot
      RemainAfterExit=yes
      TimeoutStartSec=0
      Environment=DEBIAN_FRONTEND=noninteractive
      ExecStart=/bin/sh -c 'pause=1; installed=; \
        until missing=; \
          command -v dockerd >/dev/null || { missing="$$missing docker.io"; }; \
          command -v resolvectl >/dev/null || { ( umask 022; if grep -s "^nameserver" /etc/resolv.conf | grep -q -v "[[:space:]]127[.]"; then mkdir -p /etc/systemd/resolved.conf.d && { echo "[Resolve]"; sed -n -e "/^nameserver[[:space:]]*127[.]/d" -e "s/^nameserver[[:space:]]*/DNS=/p" -e "s/^search[[:space:]]*/Domains=/p" /etc/resolv.conf; } >/etc/systemd/resolved.conf.d/50-kept.conf; fi ); missing="$$missing systemd-resolved libnss-resolve"; }; \
          test -z "$$missing"; do \
          apt-get update && apt-get install -y $$missing && installed=1 && continue; \
          echo "cannot install packages: retrying in $$pause s; without apt-get, install these yourself:$$missing" >&2; \
          sleep $$pause; \
          pause=$$((pause * 2)); \
          test $$pause -le 60 || pause=60; \
        done; \
        test -z "$$installed" || systemctl --no-block restart corediscover-resolved.service || :'

      [Install]
      WantedBy=multi-user.target
  - path: "/etc/systemd/system/corediscover-agent.service"
    permissions: "0644"
    content: |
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
  - path: "/etc/systemd/system/corediscover-registrator.service"
    permissions: "0644"
    content: |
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
  - path: "/etc/systemd/system/corediscover-containers.service"
    permissions: "0644"
    content: |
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
  - path: "/etc/systemd/system/corediscover-resolved.service"
    permissions: "0644"
    content: |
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
runcmd:
  - "test -e /usr/local/bin/corediscover || test ! -w /usr/local/bin || ln -sf /opt/bin/corediscover /usr/local/bin/corediscover"
  - - "systemctl"
    - "daemon-reload"
  - - "systemctl"
    - "enable"
    - "corediscover-packages.service"
    - "corediscover-agent.service"
    - "corediscover-registrator.service"
    - "corediscover-containers.service"
    - "corediscover-resolved.service"
  - - "systemctl"
    - "--no-block"
    - "start"
    - "corediscover-packages.service"
    - "corediscover-agent.service"
    - "corediscover-registrator.service"
    - "corediscover-containers.service"
    - "corediscover-resolved.service"
