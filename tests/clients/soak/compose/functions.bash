# The shell of one side of the Compose campaign, in its copy of a stack's directory. The campaign sets:
#   SIDE      docker or skiff              STACK    the project, and its namespace
#   DAEMONS   this side's Docker daemons   MARK     the number of the step, which its writes carry
#   ENTRY     the Docker host, or the first gateway
#   SERVICE   the step's service, if it has one, and SERVICES, all that it concerns
set -o pipefail
export no_proxy='*'

# compose COMMAND...: only `run` and `exec` print to the standard output.
compose() {
  echo "+ compose $*" >&2
  case $SIDE/$1 in
  docker/up) "$DOCKER_COMPOSE" up -d "${@:2}" >&2 ;;
  docker/run) "$DOCKER_COMPOSE" run --rm "${@:2}" ;;
  docker/exec) "$DOCKER_COMPOSE" "$@" ;;
  docker/*) "$DOCKER_COMPOSE" "$@" >&2 ;;
  # The Docker side has the same project in the same Docker.
  skiff/up) "$SKIFF_BIN" compose up --node n1 --start-empty --timeout 2m "${@:2}" >&2 ;;
  skiff/run | skiff/exec) "$SKIFF_BIN" compose "$@" ;;
  skiff/*) "$SKIFF_BIN" compose "$@" >&2 ;;
  esac
}

# assign NAME VALUE, and variable NAME: in .env.
assign() {
  sed -i "/^$1=/d" .env
  echo "$1=$2" >>.env
}
variable() { sed -n "s/^$1=//p" .env; }

# containers: prints the service, the daemon and the ID of each running container.
containers() {
  local daemon project=com.docker.compose.project service=com.docker.compose.service
  [ "$SIDE" = docker ] || project=io.skiff.namespace service=io.skiff.container
  for daemon in $DAEMONS; do
    docker -H "$daemon" ps --filter "label=$project=$STACK" --filter "label=$service" --format "{{.Label \"$service\"}} $daemon {{.ID}}"
  done
}

# crash: kills the processes of SERVICES, and waits until Docker has noticed.
crash() {
  local service daemon id pid
  containers | while read -r service daemon id; do
    [[ " $SERVICES " = *" $service "* ]] || continue
    pid=$(docker -H "$daemon" inspect --format '{{.State.Pid}}' "$id")
    [ "$pid" = 0 ] || kill -9 "$pid"
    while [ "$pid" != 0 ] && [ "$(docker -H "$daemon" inspect --format '{{.State.Pid}}' "$id")" = "$pid" ]; do sleep 0.1; done
  done
}

# once run|exec: prints the bytes and the exit code of a command that calls another service.
once() {
  local code=0
  # shellcheck disable=SC2016,SC2153 # The container expands VERSION, and the campaign sets SERVICE.
  compose "$1" -T "$SERVICE" sh -c "$CALL"'; printf "\374\r\n$VERSION"; exit 3' >output || code=$?
  [ $code = 3 ] || return 1
  echo "$1 prints $(od -An -v -c output | tr -d ' \n')"
}

# address SERVICE: where its ports were first published. Users do not look that up again.
address() {
  [ "$SIDE" = skiff ] || { echo "$ENTRY"; return; }
  [ -s "address-$1" ] || "$SKIFF_BIN" get pods -n "$STACK" -l "app=$1" -o 'jsonpath={range .items[*]}{.status.hostIP}{.metadata.deletionTimestamp}{"\n"}{end}' |
    grep -x '[0-9.]\+' | grep -vxF "${LOST:-}" | head -n 1 >"address-$1"
  grep . "address-$1"
}

# A stack that remembers its data replaces this.
after_wipe() { :; }

get() { curl -fsS --max-time 3 "$@"; }

# shellcheck source=/dev/null
if [ -e user.bash ]; then . ./user.bash; fi
