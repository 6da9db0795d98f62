#!/bin/sh -e
# Like the official image's: takes over /data as root, and then becomes the server, which accepts clients of any address.
case $1 in -* | *.conf) set -- redis-server "$@" ;; esac
[ "$1" = redis-server ] || exec "$@"
find . ! -user redis -exec chown redis {} +
exec gosu redis "$@" --protected-mode no
