# The directories in which a service gets a file before each step. The image has `VOLUME /image /parent/child`.
declare -A DIRECTORIES=([always]='/named /anonymous /image /parent/child /memory /layer' [retried]=/image [pair]=/image)

write_files() {
  containers | while read -r service daemon id; do
    [ -z "${DIRECTORIES[$service]}" ] ||
      docker -H "$daemon" exec "$id" sh -c "for d in ${DIRECTORIES[$service]}; do mkdir -p \$d; echo >\$d/$MARK; done"
  done
}

# Which services run, and which files remain.
list_files() {
  containers >running
  for wanted in always=1 retried=1 pair=2 job=0; do
    [ "$(grep -c "^${wanted%=*} " running)" = "${wanted#*=}" ] || { echo "not $wanted" >&2; return 1; }
  done
  for service in unset once; do grep -q "^$service " running || echo "$service is stopped"; done
  while read -r service daemon id; do
    docker -H "$daemon" exec "$id" sh -c "echo runs version \$VERSION; [ \$(ulimit -s) != 4096 ] || echo is limited
      for d in ${DIRECTORIES[$service]}; do [ -e \$d/$MARK ] && echo keeps \$d || echo loses \$d; done" | sed "s/^/$service /"
  done <running
}
