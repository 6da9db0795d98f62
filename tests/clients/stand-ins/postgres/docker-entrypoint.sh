#!/bin/sh -e
# Like the official image's: takes over the data directory as root, sets an empty one up with a server that listens only
# on a Unix socket, and then becomes the server. Any other command runs unchanged.
case $1 in -*) set -- postgres "$@" ;; esac
[ "$1" = postgres ] || exec "$@"

if [ "$(id -u)" = 0 ]; then
  mkdir -p "$PGDATA" /var/run/postgresql
  chmod 700 "$PGDATA"
  find "$PGDATA" /var/run/postgresql ! -user postgres -exec chown postgres {} +
  exec gosu postgres "$0" "$@"
fi

if [ ! -s "$PGDATA/PG_VERSION" ]; then
  user=${POSTGRES_USER:-postgres}
  echo "${POSTGRES_PASSWORD:?Database is uninitialized and superuser password is not specified.}" >/tmp/password
  initdb --username "$user" --pwfile /tmp/password --encoding UTF8 --auth-local trust --no-sync
  rm /tmp/password
  echo 'host all all all scram-sha-256' >>"$PGDATA/pg_hba.conf"
  # The image has no LLVM.
  printf '%s\n' "listen_addresses = '*'" 'jit = off' >>"$PGDATA/postgresql.conf"
  pg_ctl --options "-c listen_addresses=''" --wait start
  [ "${POSTGRES_DB:-$user}" = postgres ] || createdb --username "$user" "${POSTGRES_DB:-$user}"
  pg_ctl --mode fast --wait stop
  sync -f "$PGDATA"
fi
exec "$@"
