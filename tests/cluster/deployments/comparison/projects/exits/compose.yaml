x-together: true
x-base: &base
  image: localhost/comparison:1
  command: [serve]
  volumes: ['/etc/machine-id:/machine-id:ro']
services:
  always: {<<: *base, restart: always, stop_signal: SIGUSR1, stop_grace_period: 3m}
  on-failure: {<<: *base, restart: on-failure, stop_grace_period: 5s}
  never: {<<: *base, restart: 'no'}
  default: {<<: *base}
