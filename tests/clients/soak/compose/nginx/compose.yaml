name: nginx
x-skiff: {namespace: nginx}
x-base: &base {image: "skiff-test/nginx:1", restart: always, stop_grace_period: 1s}
services:
  plain:
    <<: *base
    environment: {VERSION: "${VERSION_plain:-0}"}
    depends_on: [app]
    ports: ["8081:80"]
    volumes: [./plain.conf:/etc/nginx/nginx.conf:ro]
  resolving:
    <<: *base
    environment: {VERSION: "${VERSION_resolving:-0}"}
    ports: ["8082:80"]
    volumes: [./resolving.conf:/etc/nginx/nginx.conf:ro]
  app:
    <<: *base
    environment: {VERSION: "${VERSION_app:-0}"}
    command: [sh, -c, "echo $$VERSION $$(hostname) >/index.html; echo app >/name; trap exit TERM; httpd -f -p 3000 & wait"]
    stop_signal: SIGTERM
    deploy: {replicas: "${REPLICAS}"}
