# upload NAME: sends a file, and prints all uploads. Under Skiff, visitors come through the gateway.
upload() {
  local port=80
  [ "$SIDE" = skiff ] || port=8084
  seq 20000 | get --header 'Host: site.test' --form "file=@-;filename=$1" "http://$ENTRY:$port"
}

# As with Git over SSH, the port is used under the site's host name.
list_over_tcp() {
  timeout 3 cat <"/dev/tcp/$ENTRY/2222" | sed 's/^/site lists /' | grep .
}
