#!/bin/sh -e
# Gives Docker the image of real programs that `tests/why/programs.yaml` uses. Usage: import.sh INSTALLATION TAG
cd "$(dirname "$0")"
tar -c --owner=0 --group=0 --transform 's,^bin/,./usr/local/bin/,S' bin/* -C "$1/root" . |
  docker import --change 'WORKDIR /app' \
    --change 'ENV PATH=/usr/local/bin:/usr/lib/postgresql/15/bin:/usr/sbin:/usr/bin:/sbin:/bin LANG=C.UTF-8 PYTHONUNBUFFERED=1' \
    --change 'ENV PGDATA=/var/lib/postgresql/data NODE_PATH=/usr/share/nodejs' - "$2"
