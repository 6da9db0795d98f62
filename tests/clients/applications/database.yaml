# A PostgreSQL that gets `start-first` through an anchor, and a sidecar that writes backups to its volume.
x-shared: &shared
  image: postgres:15
  volumes: [data:/var/lib/postgresql/data]
  deploy: {update_config: {order: start-first}}
  environment:
    PGDATA: /var/lib/postgresql/data/pg
    POSTGRES_PASSWORD: secret
    PGPASSWORD: secret
    ROUND: ${ROUND}

services:
  db:
    <<: *shared
    # Each start logs whether another server has yet to end.
    entrypoint:
      - sh
      - -c
      - |
        cd /var/lib/postgresql/data
        if mkdir running; then echo alone; else echo twice; fi >>starts
        docker-entrypoint.sh postgres &
        trap 'kill $$!; wait' TERM
        wait
        rmdir running
    # With this signal, it waits for the sidecar's session before it stops.
    stop_signal: SIGTERM
    stop_grace_period: 1m
    healthcheck: {test: pg_isready --host 127.0.0.1, interval: 1s, start_period: 1m}

  backup:
    <<: *shared
    stop_grace_period: 1s
    depends_on: {db: {condition: service_healthy}}
    command:
      - sh
      - -c
      - |
        while sleep 0.1; do
          pg_dump --host db --username postgres --file /var/lib/postgresql/data/backup.sql
          psql --host db --username postgres --command 'select pg_sleep(5)'
        done

volumes:
  data:
