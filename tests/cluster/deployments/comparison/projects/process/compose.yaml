services:
  db:
    image: localhost/comparison:1
    # The delay exposes a dependent service that starts before the healthcheck passes.
    command: [sh, -c, 'sleep 2; exec serve db']
    healthcheck: {test: [CMD, fetch, 127.0.0.1], interval: 2s, timeout: 1m, start_period: 4m}
    environment: {VERSION: $VERSION}
    user: '1234:5678'
    group_add: ['4321']
    read_only: true
    tmpfs: ['/tmp:size=4m,mode=1777']
    volumes:
      - {type: tmpfs, target: /scratch, tmpfs: {size: 2097152}}
    cap_drop: [ALL]
    cap_add: [NET_BIND_SERVICE]
    security_opt: ['no-new-privileges:true']
    shm_size: 16m
    sysctls: {net.core.somaxconn: 777}
    ulimits: {nofile: {soft: 512, hard: 1000}}
  migrate:
    image: localhost/comparison:1
    command: [sh, -c, 'fetch db >/tmp/seen; sleep 2; cat /tmp/seen >>/shared/migrations']
    volumes: ['shared:/shared']
    depends_on:
      db: {condition: service_healthy}
  app:
    image: localhost/comparison:1
    entrypoint: [sh, -c, 'cp /shared/migrations /tmp/at-start; exec serve "$$@"', entrypoint]
    command: app "two words" '' '$$HOME' 100% "a;b" 'back\slash'
    working_dir: /created/by/docker
    init: true
    env_file: [app.env]
    environment:
      VERSION: $VERSION
      DEFAULTED: ${UNSET:-fallback}
      OVERRIDDEN: from environment
      SPECIAL: "100% $$HOME \"double\" 'single' \\ é {{braces}} "
      LINES: "first\nsecond"
      EMPTY: ''
      UNSET:
    volumes: ['shared:/shared:ro']
    secrets:
      - password
      - {source: token, target: api-token, uid: '1234', gid: '5678', mode: 0400}
    configs:
      - {source: settings, target: /etc/app/settings.conf}
      - inline
    depends_on:
      migrate: {condition: service_completed_successfully}
volumes:
  shared:
secrets:
  password: {file: ./password.txt}
  token: {environment: TOKEN}
configs:
  settings: {file: ./settings.conf}
  inline: {content: 'token of ${TOKEN}'}
