#!/bin/sh -e
# Makes the file systems of import.sh's images, as NAME/root. It runs beside the installations `busybox` and `postgres`.
mkdir -p base/bin base/etc base/tmp base/usr/local/bin postgres python redis
chmod 1777 base/tmp
cp ../busybox/bin/busybox base/bin
for applet in $(base/bin/busybox --list | grep -vx busybox); do ln -s busybox "base/bin/$applet"; done
printf '%s\n' root:x:0:0::/root:/bin/sh postgres:x:999:999::/var/lib/postgresql:/bin/sh redis:x:998:998::/data:/bin/sh >base/etc/passwd
printf '%s\n' root:x:0: postgres:x:999: redis:x:998: >base/etc/group

cd redis
unpack_with_libraries '^libelogind' bookworm redis-tools gosu
rm -r root/usr/share root/usr/lib/*/gconv root/usr/bin/redis-benchmark
mv root/usr/sbin/gosu ../base/usr/local/bin
# One program is the server and the checker. Debian's package of the server has only this link and a service.
ln -s redis-check-rdb root/usr/bin/redis-server

cd ../python
unpack_with_libraries '^libdb5|^libncurses|^libreadline|^libnsl|^libtirpc' bookworm python3.11-minimal \
  libpython3.11-stdlib python3-django python3-asgiref python3-sqlparse python3-tz gunicorn python3-gunicorn \
  python3-pkg-resources python3-psycopg2 python3-rq python3-click python3-redis python3-async-timeout \
  python3-deprecated python3-wrapt python3-packaging tzdata
packages=root/usr/lib/python3/dist-packages
rm -r root/usr/share/doc root/usr/share/man root/usr/share/locale root/usr/share/zoneinfo/right root/usr/share/zoneinfo/posix
rm -r root/usr/lib/*/gconv "$packages"/django/contrib/*/ "$packages"/django/conf/locale/*/LC_MESSAGES
ln -s python3.11 root/usr/bin/python3
ln -s python3.11 root/usr/bin/python
# Without bytecode, each start of a container would compile Django.
wrap root/usr/bin/python3.11
PYTHONHOME=$PWD/root/usr bin/python3.11 -s -m compileall -qq --invalidation-mode unchecked-hash -s root -p / \
  root/usr/lib/python3.11 "$packages"

cd ..
cp -a ../postgres/root postgres
for image in postgres python redis; do cp -a base/. "$image/root"; done
