# A store: Django under gunicorn takes orders, and an RQ worker writes their receipts to a volume that both mount.
#
#   cp example.env .env    # and edit it
#   skiff compose up --build -n store
name: store

x-app: &app
  build: .
  env_file: .env
  restart: unless-stopped
  volumes: [uploads:/uploads]
  depends_on:
    db: {condition: service_healthy}
    redis: {condition: service_started}

services:
  web:
    <<: *app
    pre_start:
      - command: python manage.py migrate
    deploy:
      replicas: 2
      update_config: {order: start-first}
    x-skiff: {host: "${STORE_HOST}"}

  worker:
    <<: *app
    command: python worker.py

  db:
    image: postgres:15
    restart: unless-stopped
    environment:
      POSTGRES_USER: store
      POSTGRES_PASSWORD: ${POSTGRES_PASSWORD}
    volumes: [database:/var/lib/postgresql/data]
    healthcheck:
      # Over TCP, because the server that sets up a new database listens only on a Unix socket.
      test: [CMD, pg_isready, --host, 127.0.0.1, --username, store]
      interval: 5s
      start_period: 1m

  redis:
    image: redis:7
    restart: unless-stopped
    command: redis-server --appendonly yes
    volumes: [queue:/data]

volumes:
  database:
  queue:
  uploads:
