#!/bin/bash
# make.sh SKIFF FORMAT: has a released binary write format-FORMAT.tar.gz, for the suite `formats`.
# Needs root, kubectl, Docker and the image skiff-test/busybox:1. All keys in the result are throwaway keys.
#
#   backup         a cluster backup, with the keys
#   backup.json    the objects in it, as that binary served them
#   plain/         the data directory of the same server: a log, left by kill -9
#   restored/      a data directory with a checkpoint, and later writes in its log, left by kill -9
#   restored.json  the objects in that
#   volume.tar     a volume's archive, if the binary has volumes
set -euo pipefail
skiff=$(realpath "$1") here=$(dirname "$(realpath "$0")") work=$(mktemp -d)
trap 'kill -9 $(jobs -p) 2>/dev/null; rm -rf "$work"' EXIT
cd "$work"

# start COMMAND DIRECTORY [FLAG...]
start() {
  "$skiff" "$1" --data-dir "$2" --listen 127.0.0.1:26443 "${@:3}" >>log 2>&1 &
  server=$!
  export KUBECONFIG=$work/$2/admin.kubeconfig
  for _ in {1..100}; do kubectl get namespace default >/dev/null 2>&1 && return || sleep 0.2; done
  false
}
crash() { kill -9 "$server" && ! wait "$server"; }
objects() {
  sleep 3 # The controllers finish.
  kubectl get "$(kubectl api-resources --verbs list -o name | grep -v 'metrics\|^events' | paste -sd,)" -A -o json \
    --show-managed-fields
}

start server plain --name s1
# Each kind that the binary knows. A custom resource follows its definition.
csplit -sz -f object- "$here/objects.yaml" '/^---$/' '{*}'
for object in object-*; do kubectl apply --validate=false -f "$object" || true; done
objects >backup.json
"$skiff" cluster backup backup --with-keys || "$skiff" cluster backup backup
crash

"$skiff" cluster restore backup --data-dir restored --name s1
start server restored --name s1
kubectl -n old create configmap later --from-literal=written=after-the-checkpoint --dry-run=client -o json |
  kubectl create --validate=false -f -
kubectl -n old label secret password written=after-the-checkpoint
kubectl -n old delete configmap deleted
objects >restored.json
has_volumes=$(kubectl api-resources -o name | grep -c '^persistentvolumes$' || true)
crash

if [ "$has_volumes" = 1 ]; then
  start dev dev --nodes 1
  kubectl apply -f "$here/writer.yaml"
  kubectl wait pod/writer --for jsonpath='{.status.phase}'=Succeeded --timeout 120s
  "$skiff" volume backup data --to volume.tar
  kill "$server" && wait "$server"
fi

shopt -s nullglob
tar --create --gzip --sparse --owner 0 --group 0 --file "$here/format-$2.tar.gz" backup ./*.json plain restored ./*.tar
