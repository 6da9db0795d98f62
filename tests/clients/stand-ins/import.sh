#!/bin/sh -e
# Gives Docker stand-ins for the official images that manifests/django uses. Usage: import.sh INSTALLATION
installation=$1
here=$(dirname "$0")

# import NAME TAG INSTRUCTION...: adds the programs in the directory NAME beside this script.
import() {
  name=$1 tag=$2
  shift 2
  for instruction; do
    set -- "$@" --change "$instruction"
    shift
  done
  (cd "$here" && tar -c --owner=0 --group=0 --transform "s,^$name,./usr/local/bin,S" "$name"/* -C "$installation/$name/root" .) |
    docker import "$@" - "$name:$tag"
}

import python 3.11-slim 'ENV PATH=/usr/local/bin:/usr/bin:/bin LANG=C.UTF-8' 'CMD ["python3"]'
import postgres 15 'ENV PATH=/usr/local/bin:/usr/lib/postgresql/15/bin:/bin PGDATA=/var/lib/postgresql/data TZ=UTC' \
  'VOLUME /var/lib/postgresql/data' 'EXPOSE 5432' 'STOPSIGNAL SIGINT' 'ENTRYPOINT ["docker-entrypoint.sh"]' 'CMD ["postgres"]'
import redis 7 'ENV PATH=/usr/local/bin:/usr/bin:/bin' \
  'WORKDIR /data' 'VOLUME /data' 'EXPOSE 6379' 'ENTRYPOINT ["docker-entrypoint.sh"]' 'CMD ["redis-server"]'
