#!/bin/sh -e
# Makes `root`, the file system of import.sh's image. xtask first writes orders.go to the working directory.

# unpack_all DIRECTORY PACKAGE...: unpacks packages of Debian 12 with all that they depend on. Runs none of their scripts.
unpack_all() {
  directory=$1
  shift
  mkdir apt
  (cd apt && download bookworm base-files && apt-get -qq -c config install --download-only --no-install-recommends "$@" >/dev/null)
  for package in apt/cache/archives/*.deb; do dpkg -x "$package" "$directory"; done
  rm -r apt
}

unpack_all go golang-1.19-go golang-github-lib-pq-dev golang-github-go-sql-driver-mysql-dev golang-github-gomodule-redigo-dev
unpack_all root base-files base-passwd bash dash coreutils findutils grep sed mawk hostname busybox gosu curl libc-bin netbase tzdata \
  python3-django python3-flask python3-fastapi python3-uvicorn gunicorn python3-celery python3-psycopg2 python3-pymysql \
  python3-redis python3-requests python3-sqlalchemy \
  nodejs node-express node-pg node-redis \
  php8.2-cli php8.2-fpm php8.2-mysql php8.2-pgsql php8.2-redis php-monolog \
  ruby puma ruby-sinatra ruby-pg ruby-activerecord ruby-sidekiq \
  openjdk-17-jdk-headless libhikaricp-java libpostgresql-jdbc-java liblogback-java \
  nginx postgresql-15 mariadb-server redis-server

GO111MODULE=off CGO_ENABLED=0 GOPATH=$PWD/go/usr/share/gocode GOCACHE=$PWD/go/cache \
  go/usr/lib/go-1.19/bin/go build -trimpath -o root/usr/local/bin/orders orders.go
rm -r go

cd root
rm -rf usr/share/doc usr/share/man usr/share/locale usr/share/i18n usr/lib/*/libLLVM* usr/lib/*/libz3* \
  usr/lib/postgresql/15/lib/bitcode usr/lib/postgresql/15/lib/llvmjit* usr/lib/jvm/*/jmods

# The rest does what the packages' scripts would do.
cp usr/share/base-passwd/passwd.master etc/passwd
cp usr/share/base-passwd/group.master etc/group
for user in postgres:999 redis:998 mysql:997 app:1000; do
  echo "${user%:*}:x:${user#*:}:${user#*:}::/nonexistent:/bin/sh" >>etc/passwd
  echo "${user%:*}:x:${user#*:}:" >>etc/group
done
mkdir -p app data run/php run/mysqld var/lib/mysql
rm -r var/run
ln -s /run var/run
chmod 1777 tmp var/tmp var/lib/php/sessions
ln -s mawk usr/bin/awk
ln -s php8.2 usr/bin/php
ln -s php-fpm8.2 usr/sbin/php-fpm
ln -s mariadb.cnf etc/mysql/my.cnf
ln -s "$(echo usr/lib/jvm/java-17-*/bin/java | sed 's,^,/,')" usr/bin/java
for interface in cli fpm; do
  cp usr/lib/php/8.2/php.ini-production etc/php/8.2/$interface/php.ini
  printf 'extension=%s\n' pdo mysqlnd mysqli pdo_mysql pdo_pgsql igbinary redis ctype >etc/php/8.2/$interface/conf.d/extensions.ini
done

# As in the official images, servers log to the container's output and accept connections from other machines.
ln -s /dev/stdout var/log/nginx/access.log
ln -s /dev/stderr var/log/nginx/error.log
cat >etc/php/8.2/fpm/pool.d/zz-docker.conf <<END
[global]
daemonize = no
error_log = /proc/self/fd/2
log_limit = 8192
[www]
listen = 9000
access.log = /proc/self/fd/2
clear_env = no
catch_workers_output = yes
decorate_workers_output = no
END
sed -i '/^bind-address/d' etc/mysql/mariadb.conf.d/50-server.cnf
rm -f etc/mysql/mariadb.conf.d/50-mysqld_safe.cnf
cd ..

# Without bytecode, each start of a container would compile Django.
wrap root/usr/bin/python3.11
PYTHONHOME=$PWD/root/usr bin/python3.11 -s -m compileall -qq --invalidation-mode unchecked-hash -s root -p / \
  root/usr/lib/python3.11 root/usr/lib/python3/dist-packages
