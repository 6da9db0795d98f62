name: files
x-skiff: {namespace: files}
x-base: &base
  image: skiff-test/files:1
  stop_grace_period: 1s
  command: [sh, -c, "trap exit TERM; sleep 86400 & wait"]
services:
  always:
    <<: *base
    restart: always
    environment: {VERSION: "${VERSION_always:-0}"}
    volumes: ["named:/named", "parent:/parent", /anonymous]
    tmpfs: /memory
    ulimits: {stack: {soft: 4194304, hard: 8388608}}
  retried: {<<: *base, restart: on-failure, environment: {VERSION: "${VERSION_retried:-0}"}}
  job: {<<: *base, restart: on-failure, command: "true"}
  unset: {<<: *base, environment: {VERSION: "${VERSION_unset:-0}"}}
  once: {<<: *base, restart: "no", environment: {VERSION: "${VERSION_once:-0}"}}
  pair: {<<: *base, restart: always, deploy: {replicas: 2}, environment: {VERSION: "${VERSION_pair:-0}"}}
volumes: {named: , parent: }
