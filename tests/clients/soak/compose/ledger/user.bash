# A row is an empty file. `acknowledged` has the path of each row that Skiff must keep, whatever Docker does.

# in_each SCRIPT: runs it for each directory $d of each running service.
in_each() {
  containers >running
  [ "$(wc -l <running)" -ge 2 ] || { echo 'a service does not run' >&2; return 1; }
  while read -r _ daemon id; do
    docker -H "$daemon" exec "$id" sh -ec "for d in \$DIRECTORIES; do [ -e \$d/marks ]; $1; done"
  done <running
}

# shellcheck disable=SC2016 # The container's shell expands them.
write_rows() { in_each 'touch $d/row-'"$MARK$1"'; echo $d/row-'"$MARK$1" >written && cat written >>acknowledged; }

# shellcheck disable=SC2016
list_rows() {
  in_each 'find $d -type f; uniq $d/marks | sort | uniq -d | sed s/^/two-writers-/' >found
  grep /row- found | sed 's/^/ledger keeps /' || true
  [ "$SIDE" = skiff ] || return 0
  touch acknowledged
  if grep two-writers found >&2 || grep -vxFf found acknowledged >&2; then
    echo 'a directory has had two writers, or a row is missing' >&2
    return 1
  fi
}

# As under Docker, a directory outlasts `down --volumes`.
after_wipe() { sed -i '\,^/bound/,!d' acknowledged; }

# with_volume PATH: prints the name of an image like the usual one, with this VOLUME.
with_volume() {
  local name=skiff-test/$SIDE-${1//[^a-z]/}:1 daemon
  docker image inspect "$name" >/dev/null 2>&1 ||
    docker import --change 'ENV PATH=/bin' --change "VOLUME $1" "$CLIENTS/image-files/image.tar" "$name" >&2
  for daemon in $DAEMONS; do docker save "$name" | docker -H "$daemon" load >&2; done
  echo "$name"
}

# try_edit SED-SCRIPT [FLAG]: deploys an edited file, and then the usual one. Skiff may refuse, but must lose nothing.
try_edit() {
  cp compose.yaml usual.yaml
  sed -i "$1" compose.yaml
  if cmp -s compose.yaml usual.yaml; then return 1; fi
  if compose up "${@:2}" 2>refusal; then
    cat refusal >&2
    if [ "$SIDE" = skiff ]; then
      for _ in $(seq 50); do list_rows >/dev/null && break; sleep 0.2; done
      list_rows >/dev/null
      write_rows -edited
    fi
  else
    cat refusal >&2
    grep -qe --leave-data -e 'still does' refusal
  fi
  mv usual.yaml compose.yaml
  compose up --remove-orphans
}
