#!/bin/sh
# Only controllers that Skiff lacks: the others would compete with its own.
exec "$BIN/kube-controller-manager" --kubeconfig="$KUBECONFIG" --secure-port=0 --controllers=ttl,tokencleaner
