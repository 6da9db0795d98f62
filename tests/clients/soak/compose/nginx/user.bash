# visit PROXY PORT: twelve requests in a row get the present version of `app`.
visit() {
  local version
  version=$(variable VERSION_app)
  get --fail-early "http://$(address "$1"):$2/?[1-12]" >answers
  if grep -v "^${version:-0} " answers >&2; then return 1; fi
  echo "$1 serves version ${version:-0}"
}

reaches_each_replica() {
  [ "$(sort -u answers | wc -l)" = "$(variable REPLICAS)" ] || { echo "only $(sort -u answers | xargs) answer" >&2; return 1; }
}
