services:
  web:
    image: busybox
    command:
      - sh
      - -c
      - mkdir /www && echo "$$GREETING from $$(hostname)" > /www/index.html && exec httpd -f -p 8080 -h /www
    environment:
      GREETING: ${GREETING:-Hello}
    ports: ["80:8080"]
    stop_grace_period: 2s
    deploy:
      replicas: 2
