# The keys and kinds of services that the example lacks.
services:
  web:
    x-skiff: {redirect-from: "www.${STORE_HOST}", max-body: 1m}
  report:
    build: .
    command: python --version
    x-skiff: {schedule: "0 3 29 2 *"}
  # It writes to the VOLUME of its image when it stops.
  cache:
    image: redis:7
    restart: on-failure
    ulimits: {nofile: 1024}
volumes:
  database:
    x-skiff: {size: 1g}
