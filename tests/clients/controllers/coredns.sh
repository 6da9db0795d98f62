#!/bin/sh
# CoreDNS for the cluster's zone alone. It forwards nothing.
cat >Corefile <<END
cluster.local:$(cut -d: -f2 address) {
  bind 127.0.0.1
  errors
  kubernetes {
    kubeconfig $KUBECONFIG $(sed -n 's/^current-context: //p' "$KUBECONFIG")
  }
}
END
exec "$BIN/coredns"
