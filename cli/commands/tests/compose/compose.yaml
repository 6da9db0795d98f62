name: shop
x-common: &common
  restart: unless-stopped
  networks: [back]
services:
  web:
    <<: *common
    image: shop/web:${TAG:-latest}
    command: serve --port 8080 --greeting "hello $$(whoami)"
    ports: ["80:8080", "127.0.0.1:9090:9090"]
    environment:
      - DATABASE_URL=postgres://db/shop
      - TOKEN
    volumes:
      - ./web.conf:/etc/web.conf:ro
    networks: [front, back]
    depends_on:
      db: {condition: service_healthy}
      migrate: {condition: service_completed_successfully}
    deploy:
      resources:
        limits: {cpus: "0.5", memory: 256M}
  migrate:
    image: shop/web:${TAG:-latest}
    command: [migrate]
    networks: [back]
    depends_on: [db]
  db:
    <<: *common
    image: postgres:17
    user: "999"
    environment: {POSTGRES_PASSWORD_FILE: /run/secrets/db_password}
    secrets: [db_password]
    volumes: ["data:/var/lib/postgresql/data"]
    healthcheck:
      test: pg_isready -U shop
      interval: 5s
      retries: 10
  mail:
    image: mailhog
    networks: [front]
volumes:
  data:
networks:
  front:
  back:
secrets:
  db_password: {file: ./db_password.txt}
