name: ledger
x-skiff: {namespace: ledger}
x-base: &base
  image: skiff-test/files:1
  restart: always
  stop_grace_period: 1s
  command: [sh, /server.sh]
services:
  store:
    <<: *base
    environment: {VERSION: "${VERSION_store:-0}", DIRECTORIES: /named/rows /bound/rows}
    volumes: [./server.sh:/server.sh:ro, "named:/named", ./data:/bound]
  cache:
    <<: *base
    environment: {VERSION: "${VERSION_cache:-0}", DIRECTORIES: /parent/child}
    volumes: [./server.sh:/server.sh:ro]
volumes: {named: }
