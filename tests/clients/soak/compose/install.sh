#!/bin/sh -e
# Defines `make_image NAME`, which makes image.tar, and the instructions to import it with. It runs beside the
# installation `busybox`.

image_files() {
  echo 'VOLUME /image /parent/child' >>instructions
}

image_nginx() {
  unpack_with_libraries '^libnginx' bookworm nginx
  mkdir -p root/var/lib/nginx root/var/log/nginx
  printf '%s\n' 'STOPSIGNAL SIGQUIT' 'CMD ["nginx", "-g", "daemon off;"]' >>instructions
}

image_rabbitmq() {
  unpack_with_libraries '^libelogind' bookworm rabbitmq-server amqp-tools erlang-base erlang-asn1 erlang-crypto erlang-eldap \
    erlang-inets erlang-mnesia erlang-os-mon erlang-parsetools erlang-public-key erlang-runtime-tools erlang-ssl \
    erlang-syntax-tools erlang-tools erlang-xmerl
  for program in root/usr/bin/amqp-*; do wrap "$program"; done
  # Each start would read the plugins that are not enabled.
  find root/usr/lib/rabbitmq/lib/*/plugins -maxdepth 1 -name 'rabbitmq_*' ! -name 'rabbitmq_prelaunch*' -exec rm -r {} +
  mkdir -p root/etc/rabbitmq root/var/lib/rabbitmq
  echo 'loopback_users = none' >root/etc/rabbitmq/rabbitmq.conf
  # Idle schedulers would otherwise spin.
  cat >>instructions <<'END'
ENV HOME=/var/lib/rabbitmq LANG=C.UTF-8 RABBITMQ_LOGS=-
ENV RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS="+S 1:1 +sbwt none +sbwtdcpu none +sbwtdio none"
VOLUME /var/lib/rabbitmq
CMD ["/usr/lib/rabbitmq/bin/rabbitmq-server"]
END
}

image_php() {
  unpack_with_libraries '^libmagic' bookworm php8.2-cli php8.2-common php8.2-mysql php8.2-sqlite3
  ln -s php8.2 root/usr/bin/php
  mkdir -p root/etc/php/8.2/cli root/usr/share/zoneinfo
  printf 'extension=%s\n' pdo mysqlnd pdo_mysql pdo_sqlite >root/etc/php/8.2/cli/php.ini
  echo 'display_errors = off' >>root/etc/php/8.2/cli/php.ini
}

image_mariadb() {
  unpack_with_libraries '^libelogind' bookworm mariadb-server-core mariadb-client-core
  find root/usr/bin -type f ! -name mariadb ! -name mariadb-install-db ! -name my_print_defaults ! -name resolveip -delete
  mkdir -p root/var/lib/mysql root/run/mysqld
  echo 'VOLUME /var/lib/mysql' >>instructions
}

make_image() {
  echo 'ENV PATH=/usr/sbin:/usr/bin:/bin' >instructions
  "image_$1"
  rm -rf root/usr/share/doc root/usr/share/man root/usr/share/locale root/usr/lib/*/gconv
  mkdir -p root/bin root/etc root/run root/tmp
  chmod 1777 root/tmp
  cp ../busybox/bin/busybox root/bin
  for applet in $(root/bin/busybox --list | grep -vx busybox); do ln -sf busybox "root/bin/$applet"; done
  printf '%s\n' root:x:0:0::/root:/bin/sh mysql:x:997:997::/:/bin/sh nobody:x:65534:65534::/:/bin/sh >root/etc/passwd
  printf '%s\n' root:x:0: mysql:x:997: nogroup:x:65534: >root/etc/group
  tar -cf image.tar --owner=0 --group=0 -C root .
}
