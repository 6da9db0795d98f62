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
#
# From format 11 on, the data directories have a journal, and there is also:
#
#   history.json   the commands in the journal of restored/
#   repository/    a restic repository with the password "throwaway", and a backup of the claims `data` and `mirrored`
#   node-N/        the two copies of the replicated claim `mirrored`: each one's image and record
#   mirrored.json  that claim and its PersistentVolume
set -euo pipefail
skiff=$(realpath "$1") here=$(dirname "$(realpath "$0")") work=$(mktemp -d) format=$2
trap 'kill -9 $(jobs -p) 2>/dev/null || true; rm -rf "$work"' EXIT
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
[ "$format" -lt 11 ] || "$skiff" history -o json >history.json
has_volumes=$(kubectl api-resources -o name | grep -c '^persistentvolumes$' || true)
crash

# fill CLAIM CLASS
fill() {
  sed "s/writer/$1/; s/\(metadata: {name:\|claimName:\) data/\1 $1/; s/spec: {access/spec: {storageClassName: $2, access/" \
    "$here/writer.yaml" | kubectl apply -f -
  kubectl wait "pod/$1" --for jsonpath='{.status.phase}'=Succeeded --timeout 120s
  kubectl delete "pod/$1"
}
# mirrored PATTERN: waits until the record of the replicated volume matches.
mirrored() {
  for _ in {1..300}; do
    kubectl get pv -o jsonpath='{..annotations.skiff\.io/replication}' | grep -q "$1" && return || sleep 0.2
  done
  false
}

if [ "$has_volumes" = 1 ]; then
  start dev dev --nodes 2
  fill data local
  "$skiff" volume backup data --to volume.tar
  if [ "$format" -ge 11 ]; then
    fill mirrored replicated
    mirrored '"health":"InSync"'
    "$skiff" backup schedule main --to node/node-1 --suspend --password-file <(echo throwaway)
    "$skiff" backup now
    objects >/dev/null
    kubectl get pvc/mirrored "pv/$(kubectl get pvc/mirrored -o jsonpath='{.spec.volumeName}')" -o json >mirrored.json
    cp -a dev/agents/node-1/repositories/default repository
    for node in node-1 node-2; do mkdir $node && cp -a --sparse=always dev/agents/$node/replicated $node/; done
    find node-? \( -type s -o -name pid -o -name '*log' \) -delete
  fi
  kill "$server" && wait "$server"
fi

shopt -s nullglob
tar --create --gzip --sparse --owner 0 --group 0 --file "$here/format-$format.tar.gz" \
  backup ./*.json plain restored ./*.tar repositor[y] node-?
