# A project `app` for the shell of developer.sh: a site and a worker that share uploads, and a migration that logs its
# runs there.

# version NAME [BEHAVIOUR]: writes the source. The behaviour is one of good, 500, 404, no-boot, slow, dies, 500-later,
# bad-migration, slow-migration, bad-worker and breaking: a migration after which every version answers 500. The worker of
# a version other than 404 writes to the uploads.
version() {
  cat >main.sh <<END
b=/busybox; version=$1; behaviour=${2:-good}
END
  cat >>main.sh <<'END'
trap exit TERM
case $1:$behaviour in
  migrate:bad-migration) echo 'relation "orders" does not exist'; exit 1 ;;
  migrate:slow-migration) echo "$version" >>/uploads/migrations; $b sleep 25; exit ;;
  migrate:breaking) echo '500 Broken' >/uploads/status; exit ;;
  migrate:*) $b rm -f /uploads/status; echo "$version" >>/uploads/migrations; echo "migrated to $version"; exit ;;
  worker:bad-worker) echo 'no such queue'; exit 1 ;;
  worker:404) $b sleep 9999 & wait; exit ;;
  worker:*) $b touch /uploads/worker; $b sleep 9999 & wait; exit ;;
esac
$b mkdir -p /www/cgi-bin
status='200 OK'
case $behaviour in
  500) status='500 Broken'; echo 'KeyError: price' ;;
  404) status='404 Not Found' ;;
  # Like gunicorn, it listens before it has loaded the program.
  no-boot) $b nc -ll -p 3000 -e $b sleep 9 & $b sleep 4; echo 'No module named stripe'; exit 1 ;;
  slow) status='503 Starting'; ($b sleep 20; echo '200 OK' >/status) & ;;
  500-later) ($b sleep 8; echo '500 Broken' >/status) & ;;
esac
echo "$status" >/status
$b cat >/www/cgi-bin/index.cgi <<CGI
#!$b sh
printf 'Status: %s\r\n\r\n' "\$($b cat /uploads/status 2>/dev/null || $b cat /status)"
echo $version$WORD
CGI
$b chmod +x /www/cgi-bin/index.cgi
$b httpd -f -p 3000 -h /www &
[ "$behaviour" != dies ] || { $b sleep 8; echo 'out of luck'; exit 1; }
wait
END
}

project() {
  cat >compose.yaml <<'END'
x-app: &app
  build: .
  env_file: .env
  volumes: [uploads:/uploads]
  deploy: {update_config: {order: start-first}}
services:
  web:
    <<: *app
    pre_start: [{command: /busybox sh /main.sh migrate}]
    x-skiff: {host: app.test}
  worker:
    <<: *app
    command: /busybox sh /main.sh worker
volumes: {uploads: }
END
  echo WORD=-a >.env
  version v1
}

# serves TEXT: the site answers with the text, and nothing else.
serves() {
  for _ in 1 2 3; do
    [ "$(get app.test)" = "$1" ] || unexpected "$1" get app.test
  done
}

# migrated VERSION...: these migrations have run, and no others.
migrated() {
  skiff exec deploy/web -- /busybox cat /uploads/migrations | xargs >~/output
  [ "$(cat ~/output)" = "$*" ] || unexpected "$*" migrations
}

# exits CODE TEXT COMMAND...
exits() {
  code=0
  (shift 2; "$@") >~/output 2>&1 || code=$?
  if [ "$code" != "$1" ] || ! grep -qF -- "$2" ~/output; then unexpected "$@" "(exit code $code)"; fi
}

# outcome NUMBER TEXT: the release has this outcome.
outcome() {
  skiff releases -p app >~/output
  grep -qE "^$1 .*  $2\$" ~/output || unexpected "$@"
}
