# The test adds a large file and symbolic links to ./assets, gives ./assets/key the mode 0600, and commits everything to git.
services:
  generate:
    image: localhost/comparison:1
    command: [sh, -c, 'echo "generated from $$(cat /public/index.html)" >/public/generated.html']
    volumes: ['./public:/public']
  web:
    image: localhost/comparison:1
    command: [serve, web]
    volumes: ['./public:/public:ro', './assets:/assets:ro']
    depends_on:
      generate: {condition: service_completed_successfully}
  named:
    image: localhost/comparison-user:1
    command: [serve, named]
    volumes: ['./uploads:/uploads', './settings.json:/settings.json', './config:/config']
  numeric:
    image: localhost/comparison:1
    command: [serve, numeric]
    user: '1000'
    volumes: ['./attachments:/uploads', './state.json:/settings.json', 'bound:/data', './assets:/assets:ro']
volumes:
  bound:
    # Compose resolves the relative path only if the driver is named.
    driver: local
    driver_opts: {type: none, o: bind, device: ./data}
