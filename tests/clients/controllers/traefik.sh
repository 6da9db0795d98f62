#!/bin/sh
# Traefik with its Ingress and CRD providers.
exec "$BIN/traefik" --global.checkNewVersion=false --global.sendAnonymousUsage=false \
  --entryPoints.web.address="$(cat address)" --providers.kubernetesCRD \
  --providers.kubernetesIngress.ingressEndpoint.hostname=edge.test
