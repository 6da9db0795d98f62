# A project `app` for the shell of developer.sh: a site on three volumes, which shows its version and a word from each.

# code VERSION: writes the source. Its migration writes the version to each volume.
code() {
  echo "b=/busybox; version=$1" >main.sh
  cat >>main.sh <<'END'
if [ "$1" = migrate ]; then for volume in a b c; do echo "$version" >/$volume/word; done; exit; fi
$b mkdir -p /www/cgi-bin
cgi() { printf '#!%s sh\necho\n%s\n' $b "$2" >"/www/cgi-bin/$1"; $b chmod +x "/www/cgi-bin/$1"; }
cgi index.cgi "echo $version \$($b cat /a/word /b/word /c/word)"
cgi order 'echo "$QUERY_STRING" >>/a/orders && echo "$QUERY_STRING" >>/c/orders && echo taken'
trap '$b sleep 1; exit' TERM
$b httpd -f -p 3000 -h /www & wait
END
}

project() {
  cat >compose.yaml <<'END'
services:
  web:
    build: .
    volumes: [a:/a, b:/b, c:/c]
    pre_start: [{command: /busybox sh /main.sh migrate}]
    x-skiff: {host: app.test}
volumes: {a: , b: , c: }
END
  code v1
  skiff compose up --build --node n1
}

in_web() { skiff compose exec -T web /busybox sh -c "$1"; }

# So that copying takes a while.
# shellcheck disable=SC2016 # The container's shell expands them.
add_files() { in_web 'for n in $(/busybox seq 1500); do echo $n >/b/$n; done'; }

# mark WORD: the site has written other data.
mark() { in_web "for volume in a b c; do echo $1 >/\$volume/word; done"; }

# shows PAGE...: within a minute, the site answers with one of the pages. It must never give another.
shows() {
  for _ in $(seq 240); do
    if page=$(get app.test 2>~/output); then
      for wanted; do [ "$page" != "$wanted" ] || return 0; done
      unexpected "$@" "(the site shows '$page')"
    fi
    sleep 0.25
  done
  skiff status >>~/output || true
  unexpected "$@" "(the site is down)"
}

# docker_volume NAME DIRECTORY: Docker Compose has left a volume with that directory's files.
docker_volume() {
  mkdir -p "$2"
  docker volume create --label com.docker.compose.project=app -o type=none -o o=bind -o "device=$2" "app_$1"
}

# interrupt_everywhere BEFORE AFTER COMMAND...: ends the command with SIGINT and with SIGKILL, each at ten moments of its
# run. The caller defines `reset`, which brings the page BEFORE back, and may define `finished`, a further check.
interrupt_everywhere() {
  before=$1 after=$2 millis=600000 moment=20
  shift 2
  while [ "$moment" -gt 0 ]; do
    reset; shows "$before"
    if [ $((moment % 2)) = 1 ]; then signal=INT; else signal=KILL; fi
    delay=$((millis * moment / 22)); code=0; began=$(date +%s%3N)
    timeout -s "$signal" "$((delay / 1000)).$(printf %03d $((delay % 1000)))" "$@" >~/interrupted 2>&1 || code=$?
    if [ "$code" = 0 ]; then
      # It was faster than expected, so this moment is tried again.
      millis=$(($(date +%s%3N) - began))
    else
      [ "$code" = 124 ] || [ "$code" = 137 ] || { cp ~/interrupted ~/output; unexpected "a signal" "$@"; }
      # The lease expires meanwhile.
      for _ in $(seq 8); do shows "$before" "$after"; sleep 2; done
      echo "SIG$signal after $delay of $millis ms, at '$(tail -1 ~/interrupted)': the site shows '$page'"
      repeat "$@" >~/repeated 2>&1 || { cp ~/repeated ~/output; unexpected "a repetition of" "$@"; }
      moment=$((moment - 1))
    fi
    shows "$after"; finished
  done
}

finished() { :; }
repeat() { "$@"; }
