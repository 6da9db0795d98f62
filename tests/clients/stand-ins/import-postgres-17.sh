#!/bin/sh -e
# Gives Docker a stand-in for the official postgres:17. Usage: import-postgres-17.sh INSTALLATION
cd "$(dirname "$0")"
tar -c --owner=0 --group=0 --transform 's,^postgres,./usr/local/bin,S' postgres/* -C "$1/root" . |
  docker import --change 'ENV PATH=/usr/local/bin:/usr/lib/postgresql/17/bin:/bin PGDATA=/var/lib/postgresql/data TZ=UTC' \
    --change 'VOLUME /var/lib/postgresql/data' --change 'STOPSIGNAL SIGINT' \
    --change 'ENTRYPOINT ["docker-entrypoint.sh"]' --change 'CMD ["postgres"]' - postgres:17
