# A team server with Valkey and PostgreSQL. docs/how-to/containers.md describes its use.
name: claudebench

services:
  server:
    build: .
    hostname: claudebench
    environment:
      CLAUDEBENCH_REDIS_URL: redis://:${VALKEY_PASSWORD:?see docs/how-to/containers.md}@valkey:6379/0
      CLAUDEBENCH_DATABASE_URL: postgresql://claudebench:${POSTGRES_PASSWORD:?see docs/how-to/containers.md}@postgres:5432/claudebench
    ports:
      - 127.0.0.1:7420:7420 # the server has no TLS; put a proxy in front
    volumes:
      - server:/var/lib/claudebench
    depends_on:
      valkey: {condition: service_healthy}
      postgres: {condition: service_healthy}
    init: true
    read_only: true
    tmpfs: [/tmp]
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    stop_grace_period: 30s
    restart: unless-stopped

  valkey:
    image: valkey/valkey:9.1
    command: [valkey-server, --appendonly, "yes", --maxmemory-policy, noeviction, --requirepass, "${VALKEY_PASSWORD}"]
    environment:
      REDISCLI_AUTH: ${VALKEY_PASSWORD}
    volumes:
      - valkey:/data
    healthcheck:
      test: [CMD, valkey-cli, -e, ping]
      interval: 5s
      start_period: 60s
    restart: unless-stopped

  postgres:
    image: postgres:18
    environment:
      POSTGRES_USER: claudebench
      POSTGRES_PASSWORD: ${POSTGRES_PASSWORD}
    volumes:
      - postgres:/var/lib/postgresql
    healthcheck:
      # Over TCP, because the server that creates the database listens on its socket only.
      test: [CMD, pg_isready, --host, 127.0.0.1, --username, claudebench]
      interval: 5s
      start_period: 60s
    restart: unless-stopped

volumes:
  server:
  valkey:
  postgres:
