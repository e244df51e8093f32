# Compose ignores the constraints. In the cluster, they make the connections cross machines.
x-together: false
services:
  server:
    image: localhost/comparison:1
    command: [sh, -c, 'probe serve datagram & exec serve server']
    container_name: fixed-name
    hostname: primary
    domainname: example.test
    networks:
      front: {aliases: [api, api.internal]}
      back: {aliases: [backend]}
    ports: ['8080:8000', '7001:7000/udp', '127.0.0.1:8081:8000']
    deploy: {placement: {constraints: [node.hostname == host-3]}}
  sidecar:
    image: localhost/comparison:1
    command: [serve, sidecar]
    environment: {PORT: 8001}
    network_mode: service:server
  client:
    image: localhost/comparison:1
    command: [serve, client]
    links: ['server:linked']
    extra_hosts: ['legacy:192.0.2.7']
    networks: [front]
    deploy: {placement: {constraints: [node.hostname == host-2]}}
  worker_pool:
    image: localhost/comparison:1
    command: [serve, worker]
    networks: [back]
    deploy: {replicas: 2}
networks:
  front:
  back:
