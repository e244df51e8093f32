# A web service with three replicas, a worker, a database and a migration job.
#
#   export DB_PASSWORD=$(openssl rand -hex 16)
#   corediscover deploy
#   curl -H 'Host: guestbook.example.com' http://MACHINE/cgi-bin/sign

x-app: &app
  build:
    context: app
    args:
      BASE_IMAGE: ${BASE_IMAGE:-busybox}
  init: true
  secrets: [db_password]

services:
  web:
    <<: *app
    command: [httpd, -f, -p, "8080", -h, /www]
    x-routes: ["${DOMAIN:-guestbook.example.com}:8080"]
    healthcheck:
      test: [CMD, wget, -q, -O, /dev/null, "http://127.0.0.1:8080/"]
      interval: 5s
      start_period: 5s
    depends_on:
      migrate:
        condition: service_completed_successfully
    deploy:
      replicas: 3

  worker:
    <<: *app
    command: [work]
    depends_on:
      migrate:
        condition: service_completed_successfully

  migrate:
    <<: *app
    command: [redis, INCR, migrations]
    depends_on:
      db:
        condition: service_healthy

  db:
    image: ${REDIS_IMAGE:-redis:7}
    user: "999"
    command:
      - sh
      - -c
      - |
        exec redis-server - <<END
        dir /data
        appendonly yes
        appendfsync always
        requirepass $$(cat /run/secrets/db_password)
        END
    healthcheck:
      test: [CMD-SHELL, 'REDISCLI_AUTH=$$(cat /run/secrets/db_password) redis-cli -e ping']
      interval: 5s
      start_period: 1m
    secrets: [db_password]
    volumes: ["data:/data"]

volumes:
  data:

secrets:
  db_password:
    environment: DB_PASSWORD
