services:
  web:
    build: .
    restart: always
    environment: {VERSION: "${VERSION:-0}"}
    volumes: [data:/data]
    x-skiff: {host: ledger.test, port: 8000}
  caller:
    build: .
    restart: always
    command: python /ledger.py call
    depends_on: [web]
volumes: {data: }
