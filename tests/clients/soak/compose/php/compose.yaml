name: php
x-skiff: {namespace: php}
services:
  web:
    image: skiff-test/php:1
    restart: always
    environment: {VERSION: "${VERSION_web:-0}"}
    command: [sh, -c, "trap exit TERM; php -q -S 0.0.0.0:80 /index.php & wait"]
    ports: ["8083:80"]
    volumes: [./index.php:/index.php:ro]
    depends_on: {db: {condition: service_healthy, restart: true}}
  db:
    image: skiff-test/mariadb:1
    restart: always
    environment:
      VERSION: "${VERSION_db:-0}"
      MARIADB_PASSWORD: secret
      INIT_SQL: CREATE TABLE orders (name TEXT);
    command: sh -e /start-mariadb --innodb-buffer-pool-size=16M --innodb-use-native-aio=0
    volumes: [data:/var/lib/mysql, ./start-mariadb:/start-mariadb:ro]
    healthcheck: {test: mariadb -h 127.0.0.1 -u shop -psecret -e 'SELECT 1', interval: 10s, start_period: 2m, start_interval: 1s}
volumes: {data: }
