# shellcheck disable=SC2154,SC2016,SC2086 # common.sh sets the variables, which hold lists of arguments.
# Docker Swarm. Its routing mesh needs IPVS, which not every kernel has, so the gateway is Traefik on an overlay network.
install() {
  if [ "$1" != 0 ]; then
    docker swarm join --token "$(ssh "$first" docker swarm join-token -q manager)" "$first:2377"
    return
  fi
  docker swarm init --advertise-addr "$first" ${TUNED:+--dispatcher-heartbeat 1s}
  [ -z "$TUNED" ] || docker network create --driver overlay --attachable web
}

ready() {
  [ "$(docker node ls --format '{{.Status}} {{.ManagerStatus}}' | grep -cE '^Ready (Leader|Reachable)')" = 3 ]
}

leader() {
  docker node ls --format '{{.Hostname}} {{.ManagerStatus}}' | awk '$2 == "Leader" {print $1}'
}

deploy() {
  script=$(replica "$2" "$3")
  if [ -e deployed ]; then
    docker service update --detach --no-resolve-image --args "/bin/sh -c '$script'" web
    return
  fi
  tuning='--restart-delay 0s --update-order start-first --update-parallelism 2 --update-monitor 0s --network web
    --endpoint-mode dnsrr --label traefik.http.routers.web.rule=PathPrefix(`/`)
    --label traefik.http.services.web.loadbalancer.server.port=8080'
  # Given a name, Swarm would try to pull the image for each replica.
  docker service create --detach --no-resolve-image --name web --replicas "$1" ${TUNED:+$tuning} "$(cat image-id)" /bin/sh -c "$script"
  : >deployed
}

remove() {
  docker service rm web
  rm deployed
}

open_gateway() {
  docker run --detach --name traefik --network web --publish 80:80 --volume /run/docker.sock:/var/run/docker.sock \
    --volume /usr:/usr:ro --volume /lib:/lib:ro --volume /lib64:/lib64:ro "$image" \
    /usr/local/bin/traefik $traefik_flags --providers.swarm.refreshseconds=1 --providers.providersthrottleduration=100ms
}

close_gateway() {
  docker rm --force traefik
}
