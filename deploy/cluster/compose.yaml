# The cluster of `run`, in containers. See docs/reference/local-cluster.md#run-the-cluster-in-containers.
# It survives the loss of a container. To survive the loss of a machine, give each node one, and run etcd on three.
name: hookgate-cluster

x-postgres: &postgres
  image: hookgate-patroni
  pull_policy: never
  init: true
  depends_on: [etcd]
  # Postgres needs more than Docker's 64 MB for parallel queries.
  shm_size: 256m
  restart: unless-stopped

# These replace the placeholders of patroni.yml: https://patroni.readthedocs.io/en/latest/ENVIRONMENT.html
x-patroni: &patroni
  PATRONI_ETCD3_HOSTS: etcd:2379
  PATRONI_POSTGRESQL_BIN_DIR: /usr/lib/postgresql/${POSTGRES_VERSION:-17}/bin
  PATRONI_POSTGRESQL_DATA_DIR: /var/lib/postgresql/data/node
  PATRONI_RESTAPI_USERNAME: patroni
  PATRONI_RESTAPI_PASSWORD: &admin-password ${ADMIN_PASSWORD:?set ADMIN_PASSWORD in .env}
  PATRONI_SUPERUSER_USERNAME: postgres
  PATRONI_SUPERUSER_PASSWORD: *admin-password
  PATRONI_REPLICATION_USERNAME: replicator
  PATRONI_REPLICATION_PASSWORD: *admin-password

x-s3-keys: &s3-keys
  AWS_ACCESS_KEY_ID: hookgate
  AWS_SECRET_ACCESS_KEY: ${S3_SECRET:?set S3_SECRET in .env}

x-hookgate: &hookgate
  # The images are built here. One of the same name in a registry would be a stranger's.
  image: hookgate
  pull_policy: never
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  environment:
    <<: *s3-keys
    HOOKGATE__DATABASE__URL: postgres://hookgate:${POSTGRES_PASSWORD:?set POSTGRES_PASSWORD in .env}@haproxy:5432/hookgate
    HOOKGATE_SEALING_KEY: ${HOOKGATE_SEALING_KEY:?set HOOKGATE_SEALING_KEY in .env}
    GITHUB_SECRET: ${GITHUB_SECRET:?set GITHUB_SECRET in .env}
  # A gateway has no volume: what it acknowledges is in Postgres or in the bucket.
  volumes: ["./compose/hookgate.toml:/etc/hookgate/hookgate.toml:ro"]

x-gateway: &gateway
  <<: *hookgate
  command: [serve]
  depends_on:
    migrate: { condition: service_completed_successfully }
    create-bucket: { condition: service_completed_successfully }
  # A gateway waits server.shutdown_grace (30 s) for requests and again for handlers, and then signs off.
  stop_grace_period: 90s
  restart: unless-stopped

services:
  etcd:
    image: gcr.io/etcd-development/etcd:v3.6.5
    command: [etcd, --data-dir=/data, "--listen-client-urls=http://0.0.0.0:2379", "--advertise-client-urls=http://etcd:2379"]
    volumes: ["etcd:/data"]
    restart: unless-stopped

  postgres-1:
    <<: *postgres
    build:
      context: compose
      dockerfile: patroni.Dockerfile
      args:
        # Volumes open only with the major version that created them. So the default must not change.
        POSTGRES_VERSION: ${POSTGRES_VERSION:-17}
    environment:
      <<: *patroni
      PATRONI_NAME: postgres-1
      PATRONI_POSTGRESQL_LISTEN: postgres-1:5432
      PATRONI_POSTGRESQL_CONNECT_ADDRESS: postgres-1:5432
      PATRONI_RESTAPI_LISTEN: postgres-1:8008
      PATRONI_RESTAPI_CONNECT_ADDRESS: postgres-1:8008
    volumes: ["./patroni.yml:/etc/patroni.yml:ro", "postgres-1:/var/lib/postgresql/data"]

  postgres-2:
    <<: *postgres
    environment:
      <<: *patroni
      PATRONI_NAME: postgres-2
      PATRONI_POSTGRESQL_LISTEN: postgres-2:5432
      PATRONI_POSTGRESQL_CONNECT_ADDRESS: postgres-2:5432
      PATRONI_RESTAPI_LISTEN: postgres-2:8008
      PATRONI_RESTAPI_CONNECT_ADDRESS: postgres-2:8008
    volumes: ["./patroni.yml:/etc/patroni.yml:ro", "postgres-2:/var/lib/postgresql/data"]

  postgres-3:
    <<: *postgres
    environment:
      <<: *patroni
      PATRONI_NAME: postgres-3
      PATRONI_POSTGRESQL_LISTEN: postgres-3:5432
      PATRONI_POSTGRESQL_CONNECT_ADDRESS: postgres-3:5432
      PATRONI_RESTAPI_LISTEN: postgres-3:8008
      PATRONI_RESTAPI_CONNECT_ADDRESS: postgres-3:8008
    volumes: ["./patroni.yml:/etc/patroni.yml:ro", "postgres-3:/var/lib/postgresql/data"]

  # Leads the gateways to the primary, and senders to a gateway that is ready.
  haproxy:
    image: haproxy:3.2
    volumes: ["./compose/haproxy.cfg:/usr/local/etc/haproxy/haproxy.cfg:ro"]
    ports: ["127.0.0.1:8080:8080"]
    restart: unless-stopped

  bucket:
    image: &seaweedfs chrislusf/seaweedfs:4.18
    entrypoint: [weed, server, -dir=/data, -ip=bucket, -s3, -master.telemetry=false, -master.volumeSizeLimitMB=1024, -volume.max=64]
    environment: *s3-keys
    volumes: ["bucket:/data"]
    restart: unless-stopped

  create-bucket:
    image: *seaweedfs
    entrypoint:
      - sh
      - -c
      - |
        until echo s3.bucket.list | weed shell -master=bucket:9333 | grep -qw hooks; do
          echo s3.bucket.create -name hooks | weed shell -master=bucket:9333
          sleep 1
        done
    depends_on: [bucket]

  create-database:
    <<: *postgres
    entrypoint: [sh, -c, "until psql --no-psqlrc --file=/etc/database.sql; do sleep 1; done"]
    environment:
      PGHOST: haproxy
      PGUSER: postgres
      PGPASSWORD: *admin-password
      POSTGRES_PASSWORD: ${POSTGRES_PASSWORD}
    volumes: ["./compose/database.sql:/etc/database.sql:ro"]
    depends_on: [haproxy, postgres-1, postgres-2, postgres-3]
    restart: "no"

  migrate:
    <<: *hookgate
    build: ../..
    command: [migrate]
    depends_on:
      create-database: { condition: service_completed_successfully }
    healthcheck: { disable: true }

  gateway-1: *gateway
  gateway-2: *gateway

volumes:
  etcd:
  postgres-1:
  postgres-2:
  postgres-3:
  bucket:
