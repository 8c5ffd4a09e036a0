# A gateway with a Postgres of its own, on one machine: `docker compose up`. See docs/deploy/platforms.md#docker.
#
# Secrets come from the file `.env` beside this one, never from this file. It has
#   POSTGRES_PASSWORD=...            letters and digits: it becomes part of a URL
#   POSTGRES_VERSION=19              for a new installation; keep it for as long as you keep the volume
# and whatever variables hookgate.toml names for its sources and forwards.

x-hookgate: &hookgate
  image: hookgate
  # The image is built here. One of the same name in a registry would be a stranger's.
  pull_policy: never
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  env_file: .env
  environment:
    # Read through hookgate.toml's `database.url`, or set as here over whatever the file says.
    HOOKGATE__DATABASE__URL: postgres://hookgate:${POSTGRES_PASSWORD:?set POSTGRES_PASSWORD in .env}@postgres:5432/hookgate
    # The intake log buffers webhooks here during a database outage. They were acknowledged, so they must outlive the container.
    HOOKGATE__INTAKE__FOLDER: /var/lib/hookgate-intake
  volumes:
    - type: bind
      source: ./hookgate.toml
      target: /etc/hookgate/hookgate.toml
      read_only: true
      # Otherwise Docker creates a folder of that name if the file is missing.
      bind:
        create_host_path: false
    - intake:/var/lib/hookgate-intake

services:
  postgres:
    # A volume opens only with the major version that created it. So the default must not change.
    image: postgres:${POSTGRES_VERSION:-17}
    environment:
      # The image's default moved in 18. This keeps one path for all versions:
      # https://github.com/docker-library/postgres/blob/master/19/trixie/Dockerfile
      PGDATA: /var/lib/postgresql/data
      POSTGRES_USER: hookgate
      POSTGRES_DB: hookgate
      POSTGRES_PASSWORD: ${POSTGRES_PASSWORD:?set POSTGRES_PASSWORD in .env}
    # More write-ahead log between checkpoints than the default: ingest is a stream of inserts.
    command: ["postgres", "-c", "max_wal_size=4GB", "-c", "checkpoint_timeout=15min", "-c", "wal_compression=lz4"]
    volumes:
      - postgres:/var/lib/postgresql/data
    healthcheck:
      # Over TCP, because the server that sets up a new volume listens only on a socket, and is then stopped.
      test: ["CMD-SHELL", "pg_isready --host 127.0.0.1 --username hookgate --dbname hookgate"]
      interval: 2s
      timeout: 3s
      retries: 30
    restart: unless-stopped

  # Brings the schema up to date and ends. A gateway refuses to start on a schema that is not its own.
  migrate:
    <<: *hookgate
    # Only this service builds the image. The gateway depends on it, so it never starts without.
    build:
      context: .
      args:
        HOOKGATE_COMMIT: ${HOOKGATE_COMMIT:-}
    command: ["migrate"]
    depends_on:
      postgres:
        condition: service_healthy
    healthcheck:
      disable: true
    restart: "no"

  gateway:
    <<: *hookgate
    command: ["serve"]
    depends_on:
      postgres:
        condition: service_healthy
      migrate:
        condition: service_completed_successfully
    ports:
      - "8080:8080"
    # A gateway waits server.shutdown_grace (30 s) for requests and again for handlers, and then signs off.
    stop_grace_period: 90s
    restart: unless-stopped

volumes:
  postgres:
  intake:
