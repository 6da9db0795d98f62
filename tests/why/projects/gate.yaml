# Compose projects that `skiff why` and `skiff status` must explain. Each case has a namespace of its own name.
#   truth: the true cause, for the report
#   compose, files: the Compose file, and the files beside it
#   then: steps after the first `up`, each one of: a command of skiff; {up: MERGE_PATCH, files: FILES}; {wait: SECONDS}
#   requests: URLs that a visitor then requests in turn for 40 s. The questions come after that
#   healthy: neither command may raise an alarm. Otherwise neither may call it healthy
#   misjudged: the rules are known to get that wrong
#   says: words that the first three lines of both commands must have
#   blames: a service for which `skiff why NAME` must raise an alarm too
# Placeholders: NAMESPACE, and BUSYBOX (the image).
one-page-fails:
  truth: One of four pages fails, because the service that it calls has lost a table.
  compose:
    services:
      web: &server
        image: BUSYBOX
        command: [busybox, httpd, -f, -p, '8080', -h, /www]
        stop_signal: SIGKILL
        configs: [{source: page, target: /www/cgi-bin/checkout, mode: 0o555}]
        volumes: ['./index.html:/www/index.html:ro']
        x-skiff: &site {host: NAMESPACE.test, port: 8080, https: false}
      orders: &backend
        image: BUSYBOX
        command: [busybox, httpd, -f, -p, '8080', -h, /www]
        stop_signal: SIGKILL
        configs: [{source: backend, target: /www/cgi-bin/api, mode: 0o555}]
    configs: &configs {page: {file: page}, backend: {file: backend}}
  files:
    index.html: &index shop
    page: &page |
      #!/bin/sh
      busybox wget -q -O /dev/null http://orders:8080/cgi-bin/api 2>/dev/null || printf 'HTTP/1.0 500 Failed\r\n'
      printf 'Content-Type: text/plain\r\n\r\n'
    backend: |
      #!/bin/sh
      echo '2027-01-04 10:00:00 ERROR no such table: orders' >&2
      printf 'HTTP/1.0 500 Failed\r\n\r\n'
  requests: ['http://NAMESPACE.test/', 'http://NAMESPACE.test/', 'http://NAMESPACE.test/', 'http://NAMESPACE.test/cgi-bin/checkout']
  says: [GET /cgi-bin/checkout, 'orders | ERROR no such table: orders']
  blames: orders
slow-dependency:
  truth: A page waits for another service, which sleeps.
  compose: {services: {web: *server, orders: *backend}, configs: *configs}
  files:
    index.html: *index
    page: *page
    backend: |
      #!/bin/sh
      sleep 4
      printf 'Content-Type: text/plain\r\n\r\n'
  requests: &both ['http://NAMESPACE.test/', 'http://NAMESPACE.test/cgi-bin/checkout']
  says: [web waits, for orders, which neither computes]
  blames: orders
throttled-dependency:
  truth: A page waits for another service, which has too little CPU.
  compose:
    services:
      web: *server
      orders:
        image: BUSYBOX
        command: [busybox, httpd, -f, -p, '8080', -h, /www]
        stop_signal: SIGKILL
        configs: [{source: backend, target: /www/cgi-bin/api, mode: 0o555}]
        deploy: {resources: {limits: {cpus: '0.05'}}}
    configs: *configs
  files:
    index.html: *index
    page: *page
    backend: |
      #!/bin/sh
      busybox timeout 4 sh -c 'while :; do :; done' 2>/dev/null
      printf 'Content-Type: text/plain\r\n\r\n'
  requests: *both
  says: [orders is throttled]
as-the-file-asks:
  truth: An encoder is held at its limit, a worker exits after each batch, and a health check provokes a harmless error.
  healthy: true
  compose:
    services:
      encoder: {image: BUSYBOX, command: [sh, -c, 'while :; do :; done'], cpus: 0.02, stop_signal: SIGKILL}
      store:
        image: BUSYBOX
        command: [sleep, '999']
        stop_signal: SIGKILL
        healthcheck: {test: [CMD, sh, -c, 'echo "FATAL: role root does not exist" >/proc/1/fd/1'], interval: 5s}
      worker: {image: BUSYBOX, command: [sh, -c, 'sleep 11; echo batch done'], restart: always}
  says: []
