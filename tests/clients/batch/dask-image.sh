#!/bin/sh
# Makes the image $1 of the Python packages in $2 and this machine's Python.
set -eu
python=$(python3 -c 'import os, sys; print(os.path.realpath(sys.executable))')
modules=$(python3 -c 'import sysconfig; print(sysconfig.get_path("stdlib"))')
work=$(mktemp -d)
trap 'rm -r "$work"' EXIT
find "$modules/lib-dynload" "$2" -name '*.so' -exec ldd "$python" {} + |
  grep -o '/[^ :]* ' | tr -d ' ' | sort -u >"$work/libraries"
mkdir -p "$work/root/etc" "$work/root/opt" "$work/root/tmp"
echo 'root:x:0:0::/tmp:' >"$work/root/etc/passwd"
ln -s "$2" "$work/root/opt/dask"
tar -c -h --hard-dereference --exclude=site-packages --exclude=test --exclude='*.a' --exclude='*.opt-?.pyc' \
  --transform "s|^${python#/}\$|$(dirname "${python#/}")/python|" \
  "$python" "$modules" -T "$work/libraries" -C "$work/root" . |
  docker import --change "ENV PATH=$(dirname "$python") PYTHONPATH=/opt/dask" --change 'WORKDIR /tmp' - "$1"
