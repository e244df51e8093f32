services:
  store:
    image: localhost/comparison-volume:1
    command: [serve, store]
    environment: {VERSION: $VERSION}
    ipc: shareable
    volumes:
      - named:/named
      - /anonymous
      - seeded:/seeded
      - {type: volume, source: unseeded, target: /unseeded, volume: {nocopy: true}}
  backup:
    image: localhost/comparison:1
    command: [serve, backup]
    volumes_from: [store]
  debugger:
    image: localhost/comparison:1
    command: [serve, debugger]
    pid: service:store
    ipc: service:store
volumes:
  named:
  seeded:
  unseeded:
