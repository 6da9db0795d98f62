name: calls
x-skiff: {namespace: calls}
x-base: &base {image: "skiff-demo/busybox:1", restart: always, stop_grace_period: 1s}
services:
  api: {<<: *base, command: nc -ll -p 7 -e cat}
  web:
    <<: *base
    entrypoint: [sh, -c]
    # The kept connection has no timeout, so only a reset ends it.
    command:
      - |
        while sleep 0.1; do
          { [ "$$(echo ok | timeout 1 nc api 7)" = ok ] && echo new ok || echo new failed; } >>/calls &
        done &
        while sleep 0.1; do
          nc api 7 -e sh -c 'while echo ok && read -r _; do echo kept ok >>/calls; sleep 0.1; done'
          echo kept failed >>/calls
        done
