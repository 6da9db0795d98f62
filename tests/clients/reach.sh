# The projects `a` and `b` for the shell of developer.sh. Each has an internal network, one of its own, and a shared one.

cat >compose.yaml.in <<'END'
x-base: &base {image: "${IMAGE}", restart: always, stop_grace_period: 1s, command: [httpd, -f]}
services:
  PROJECT-edge: {<<: *base, networks: [default, shared]}
  PROJECT-app: {<<: *base, networks: [default, back]}
  PROJECT-db: {<<: *base, networks: [back]}
networks:
  back: {internal: true}
  shared: {external: true}
END
for project in a b; do sed "s/PROJECT/$project/" compose.yaml.in >$project.yaml; done
SERVICES='a-edge a-app a-db b-edge b-app b-db'

under_docker() {
  side=docker
}

# under_skiff NAMESPACE-OF-A NAMESPACE-OF-B
under_skiff() {
  side=skiff namespace_of_a=$1 namespace_of_b=$2
}

# compose PROJECT ARGUMENT...
compose() {
  project=$1; shift
  case $side:$project in
    docker:*) "$DOCKER_COMPOSE" -p "$project" -f "$project.yaml" "$@" ;;
    skiff:a) skiff compose -n "$namespace_of_a" -p a -f a.yaml "$@" ;;
    skiff:b) skiff compose -n "$namespace_of_b" -p b -f b.yaml "$@" ;;
  esac
}

# on NODE COMMAND...: runs the command while only that node takes pods.
on() {
  for node in n0 n1 n2; do
    if [ "$node" = "$1" ]; then skiff uncordon "$node"; else skiff cordon "$node"; fi
  done
  shift; "$@"
}

# No two services that may talk are on the same node.
spread() {
  on n0 compose a up a-edge; on n1 compose a up a-app; on n2 compose a up a-db
  on n1 compose b up b-edge; on n2 compose b up b-app; on n0 compose b up b-db
}

# Opens port 8000 on this host, until the script ends.
serve() {
  ./busybox httpd -f -p 8000 >/dev/null 2>&1 &
  trap 'kill %1' EXIT
}

inside() {
  compose "${1%%-*}" exec -T "$1" sh -c "$2"
}

# The script that tries each way from one container. A UDP packet to a closed port has arrived if that is reported.
probes() {
  cat <<'END'
tcp() { busybox timeout 3 busybox nc -w 2 $1 $2 </dev/null >/dev/null 2>&1; }
udp() { busybox traceroute -n -f 30 -m 30 -q 3 -w 1 -p $((33000 + ${1##*.} * 100)) $1 2>/dev/null | busybox grep -q " $1 .* ms"; }
try() { (tcp $2 $3 && echo tcp $1) & (udp $2 && echo udp $1) & }
END
  echo "try outside $1 $2"
  for server in $SERVICES; do
    echo "(tcp $server 80 && echo name $server) &"
    inside "$server" 'busybox ip -4 -o addr' | awk -v server="$server" '$2 != "lo" { sub("/.*", "", $4); print "try", server, $4, 80 }'
  done
  echo wait
}

# facts ADDRESS PORT: prints `CLIENT HOW SERVER` for each way that works. The arguments lead to another machine.
facts() {
  script=$(probes "$@")
  for client in $SERVICES; do
    inside "$client" "$script" | sed "s/^/$client /"
  done
}
