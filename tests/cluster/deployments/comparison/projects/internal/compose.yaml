# Compose ignores the constraints. In the cluster, they make the connections cross machines.
services:
  inner:
    image: localhost/comparison:1
    command: [serve, inner]
    networks: [private]
    deploy: {placement: {constraints: [node.hostname == host-1]}}
  a-service-whose-name-is-longer-than-fifty-seven-characters-x:
    image: localhost/comparison:1
    command: [serve, long]
    networks:
      private: {aliases: [neighbour]}
    deploy: {placement: {constraints: [node.hostname == host-2]}}
  gateway:
    image: localhost/comparison:1
    command: [serve, gateway]
    networks: [private, public]
    deploy: {placement: {constraints: [node.hostname == host-1]}}
networks:
  private: {internal: true}
  public:
