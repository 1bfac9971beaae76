services:
  web:
    image: wordpress:6
    restart: unless-stopped
    ports: ["8080:80"]
    environment:
      WORDPRESS_DB_HOST: db
      WORDPRESS_DB_NAME: blog
      WORDPRESS_DB_USER: blog
      WORDPRESS_DB_PASSWORD: ${DB_PASSWORD:?set it in .env}
    volumes:
      - ./data/site:/var/www/html
      - ./config/php.ini:/usr/local/etc/php/conf.d/site.ini:ro
    depends_on:
      db: {condition: service_healthy}
  db:
    image: mariadb:10.11
    restart: unless-stopped
    environment:
      MYSQL_DATABASE: blog
      MYSQL_USER: blog
      MYSQL_PASSWORD: ${DB_PASSWORD:?set it in .env}
      MYSQL_ROOT_PASSWORD: ${DB_ROOT_PASSWORD:?set it in .env}
    volumes:
      - ./data/db:/var/lib/mysql
    healthcheck:
      test: MYSQL_PWD=$$MYSQL_PASSWORD mariadb --host 127.0.0.1 --user blog --execute 'SELECT 1'
      interval: 5s
      start_period: 2m
