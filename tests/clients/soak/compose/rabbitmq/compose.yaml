name: rabbitmq
x-skiff: {namespace: rabbitmq}
services:
  broker:
    image: skiff-test/rabbitmq:1
    restart: always
    environment: {VERSION: "${VERSION_broker:-0}"}
    ports: ["5672:5672"]
    volumes: [data:/var/lib/rabbitmq]
    healthcheck: {test: amqp-declare-queue -d -q jobs, interval: 10s, start_period: 2m, start_interval: 1s}
  worker:
    image: skiff-test/rabbitmq:1
    restart: always
    environment: {VERSION: "${VERSION_worker:-0}"}
    command: sh /worker.sh
    volumes: [./worker.sh:/worker.sh:ro]
    depends_on: {broker: {condition: service_healthy}}
volumes: {data: }
