#!/bin/sh
# Usage: image.sh IMAGE FLINK DAEMON...
# Makes a stand-in for Flink's official image on each Docker daemon, from the directory FLINK and this machine's Java.
set -eu
image=$1
flink=$2
shift 2
java=$(dirname "$(dirname "$(realpath "$(command -v javac)")")")
work=$(mktemp -d -p /var/tmp)
trap 'rm -r "$work"' EXIT
root=$work/root
mkdir -p "$root/etc" "$root/opt/flink/log" "$root/opt/flink/usrlib" "$root/tmp" "$root/usr/bin"
echo 'root:x:0:0::/tmp:' >"$root/etc/passwd"
printf '#!/usr/bin/env bash\nexec "$@"\n' >"$root/docker-entrypoint.sh"
chmod +x "$root/docker-entrypoint.sh"
ln -s "$flink/bin" "$flink/conf" "$flink/lib" "$root/opt/flink"
for tool in bash cut dirname env find grep head mkdir rev rm sed sort tail tr uname wc; do
  ln -s "$(command -v "$tool")" "$root/usr/bin"
done
"$java/bin/javac" -proc:none -cp "$flink/lib/*" -d "$work/classes" "$(dirname "$0")/Sums.java"
"$java/bin/jar" -c -f "$root/opt/flink/usrlib/sums.jar" -e Sums -C "$work/classes" .
ldd "$root"/usr/bin/* "$java/lib/server/libjvm.so" "$java/lib/libzip.so" |
  grep -o '/[^ :]* ' | tr -d ' ' | grep -v "^$java" | sort -u >"$work/libraries"
tar -c -f "$work/image.tar" -h --hard-dereference --exclude=src.zip --exclude='libatk*' \
  "$java/bin" "$java/conf" "$java/lib" -T "$work/libraries" -C "$root" .
for daemon; do
  docker --host "$daemon" import --change "ENV JAVA_HOME=$java PATH=/opt/flink/bin:/usr/bin" \
    --change 'WORKDIR /opt/flink' "$work/image.tar" "$image"
done
