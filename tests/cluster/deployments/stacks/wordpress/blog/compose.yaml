services:
  db:
    image: localhost/mariadb:10
    restart: always
    environment:
      MARIADB_DATABASE: wordpress
      MARIADB_USER: wordpress
      MARIADB_PASSWORD: ${DB_PASSWORD:?}
    volumes:
      - db_data:/var/lib/mysql
    healthcheck:
      test: mariadb -h 127.0.0.1 -u $$MARIADB_USER -p$$MARIADB_PASSWORD -e 'SELECT 1'
      interval: 3s
      timeout: 1m
      start_period: 4m

  wordpress:
    image: localhost/wordpress:6-fpm
    restart: always
    depends_on:
      db:
        condition: service_healthy
    environment:
      WORDPRESS_DB_HOST: db
      WORDPRESS_DB_NAME: wordpress
      WORDPRESS_DB_USER: wordpress
      WORDPRESS_DB_PASSWORD: ${DB_PASSWORD:?}
    volumes:
      - wordpress:/var/www/html
      - ./uploads:/var/www/html/wp-content/uploads

  web:
    image: localhost/nginx:1
    restart: unless-stopped
    depends_on:
      - wordpress
    ports:
      - "80:80"
    volumes:
      - wordpress:/var/www/html
      - ./uploads:/var/www/html/wp-content/uploads:ro
      - ./nginx.conf:/etc/nginx/conf.d/default.conf:ro

volumes:
  db_data:
  wordpress:
