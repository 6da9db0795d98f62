# shellcheck disable=SC2154 # common.sh sets the variables.
# Skiff, always with its defaults. $TUNED only adds a Service and an Ingress.
install() {
  [ "$1" = 0 ] || return 0
  ./skiff install server
  for address in $others; do skiff node add "root@$address" --server-role; done
  [ -z "$TUNED" ] || skiff apply -f - <<END
{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {selector: {app: web}, ports: [{port: 8080}]}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web}
spec: {defaultBackend: {service: {name: web, port: {number: 8080}}}}
END
}

# A node that has just returned has a taint for a while.
ready() {
  [ "$(skiff get nodes | grep -cw Ready)" = 3 ] && ! skiff get nodes -o yaml | grep -q taints:
}

leader() {
  skiff cluster status | awk '$3 == "leader" {print $1}'
}

deploy() {
  skiff apply -f - <<END
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: $1
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: main, image: "$image", command: [/bin/sh, -c, "$(replica "$2" "$3")"]}]}
END
}

remove() {
  skiff delete deployment web
}

# Each machine has a gateway.
open_gateway() { :; }
close_gateway() { :; }
