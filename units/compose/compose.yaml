# Written by `corediscover compose`. Copy this file unchanged to every machine and run `docker compose up -d` in its directory.
# The first 3 machines become servers. Both containers use the host network.
services:
  agent:
    image: "corediscover:latest"
    container_name: "corediscover-agent"
    network_mode: "host"
    restart: "always"
    stop_grace_period: "30s"
    command:
      - "bootstrap"
      - "--etcd"
      - "http://127.0.0.1:2379"
      - "--machine-id-file"
      - "/etc/machine-id"
      - "--advertise"
      - "auto"
      - "--expect"
      - "3"
      - "--data-dir"
      - "/data"
      - "--"
      - "-datacenter"
      - "dc1"
      - "-domain"
      - "consul"
      - "-dns-port"
      - "8600"
      - "-client"
      - "127.0.0.1"
    environment:
      COREDISCOVER_WAN_CLOSED: "true"
    volumes:
      - "corediscover:/data"
      - "/etc/machine-id:/etc/machine-id:ro"
    read_only: true
    cap_drop:
      - "ALL"
    cap_add:
      - "NET_BIND_SERVICE"
    security_opt:
      - "no-new-privileges:true"
      - "label=disable"
    labels:
      SERVICE_IGNORE: "true"
  registrator:
    image: "corediscover:latest"
    container_name: "corediscover-registrator"
    network_mode: "host"
    restart: "always"
    depends_on:
      - "agent"
    command:
      - "registrator"
      - "consul://127.0.0.1:8500"
    environment:
      DOCKER_HOST: "unix:///var/run/docker.sock"
    volumes:
      - "/var/run/docker.sock:/var/run/docker.sock:ro"
    read_only: true
    cap_drop:
      - "ALL"
    security_opt:
      - "no-new-privileges:true"
      - "label=disable"
    labels:
      SERVICE_IGNORE: "true"
volumes:
  corediscover: {}
