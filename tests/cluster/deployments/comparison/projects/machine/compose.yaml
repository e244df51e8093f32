# This file assumes that all containers are on one machine.
services:
  proxy:
    image: localhost/comparison:1
    command: [serve, proxy]
    volumes: ['/var/run/docker.sock:/var/run/docker.sock:ro']
    ports: ['127.0.0.1:8091:8000']
    configs: [routes]
  fixed:
    image: localhost/comparison:1
    command: [serve, fixed]
    labels: {example.route: fixed.example.test}
    ports: ['127.0.0.1:8092:8000']
    networks:
      default: {ipv4_address: 172.30.5.53}
  worker:
    image: localhost/comparison:1
    command: [serve, worker]
    deploy: {replicas: 2}
networks:
  default:
    ipam:
      config: [{subnet: 172.30.5.0/24}]
configs:
  routes: {file: ./routes.conf}
