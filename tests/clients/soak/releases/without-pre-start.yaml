# Overrides the example for Skiff 0.2.0, which has no pre_start.
services:
  migrate:
    build: .
    env_file: .env
    command: python manage.py migrate
    volumes: [uploads:/uploads]
    depends_on:
      db: {condition: service_healthy}
  web:
    pre_start: !reset null
    depends_on:
      migrate: {condition: service_completed_successfully}
