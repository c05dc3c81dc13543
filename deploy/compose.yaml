# Four qiang nodes, MariaDB with the sink, Prometheus and Grafana, on one machine. Run `docker compose up` in this
# folder. docs/operations/container.md lists the addresses and shows how to get a token.
#
# This is for evaluation and development: the nodes share one machine and one disk.
name: qiang

x-qiang: &qiang
  # The service `secrets` builds this image.
  image: qiang:compose
  pull_policy: never
  restart: unless-stopped
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-after-secrets: &after-secrets
  secrets: {condition: service_completed_successfully}

x-node: &node
  <<: *qiang
  depends_on: *after-secrets
  stop_grace_period: 30s
  # This is also the node's memory budget. Without it, each node would count on all of the machine's memory.
  mem_limit: ${NODE_MEMORY:-1g}
  entrypoint: [bash, -c, 'source /run/founding/env && exec qiang "$$@"', qiang]
  healthcheck:
    # The first ready node removes the setting `expect`, which secrets.sh wrote. With it, four nodes that have lost
    # their volumes would found a second cluster, and sell the same units again.
    test: [CMD-SHELL, "qiang health && truncate --size=0 /run/founding/env"]
    interval: 5s
    timeout: 3s
    start_period: 60s
  environment:
    QIANG_DISCOVERY__PEERS: node-1:7500,node-2:7500,node-3:7500,node-4:7500
    QIANG_PEER__LISTEN: 0.0.0.0:7500
    # The peer port is not published, so only this machine and the project's containers can reach it.
    QIANG_PEER__TRUSTED_NETWORK: "true"
    # On a busy machine, the default of 200 ms lets a leader lose its quorum while all nodes are up.
    QIANG_PEER__ELECTION_TIMEOUT_MS: "1000"
    QIANG_PEER__SECRET: "@/run/qiang/peer.secret"
    QIANG_HTTP__TOKENS: "@/run/qiang/tokens"
    # For the command line in `docker compose exec`.
    QIANG_TOKEN: "@/run/qiang/admin.token"

services:
  # At the first start, generates random tokens and passwords, and lets the nodes found a cluster. Then it exits.
  secrets:
    image: qiang:compose
    pull_policy: build
    build:
      context: ..
      dockerfile: server/package/Containerfile
      args:
        # BINARY=optimized builds the production binary, which takes several times longer.
        BINARY: ${BINARY:-development}
    user: "0:0"
    network_mode: none
    entrypoint: [bash, /secrets.sh]
    healthcheck: {disable: true}
    volumes: ["secrets:/run/qiang", "founding:/run/founding", "./compose/secrets.sh:/secrets.sh:ro"]

  node-1:
    <<: *node
    command: [serve, --node-id=1, --dc=a, "--peer-advertise=node-1:7500"]
    ports: ["127.0.0.1:7400:7400"]
    volumes: ["node-1:/var/lib/qiang", "secrets:/run/qiang:ro", "founding:/run/founding"]

  node-2:
    <<: *node
    command: [serve, --node-id=2, --dc=a, "--peer-advertise=node-2:7500"]
    ports: ["127.0.0.1:7401:7400"]
    volumes: ["node-2:/var/lib/qiang", "secrets:/run/qiang:ro", "founding:/run/founding"]

  node-3:
    <<: *node
    command: [serve, --node-id=3, --dc=b, "--peer-advertise=node-3:7500"]
    ports: ["127.0.0.1:7402:7400"]
    volumes: ["node-3:/var/lib/qiang", "secrets:/run/qiang:ro", "founding:/run/founding"]

  node-4:
    <<: *node
    command: [serve, --node-id=4, --dc=b, "--peer-advertise=node-4:7500"]
    ports: ["127.0.0.1:7403:7400"]
    volumes: ["node-4:/var/lib/qiang", "secrets:/run/qiang:ro", "founding:/run/founding"]

  mariadb:
    image: docker.io/library/mariadb:11.4
    restart: unless-stopped
    depends_on: *after-secrets
    environment:
      MARIADB_DATABASE: qiang
      MARIADB_USER: qiang
      MARIADB_PASSWORD_FILE: /run/qiang/database.password
      MARIADB_RANDOM_ROOT_PASSWORD: "yes"
    healthcheck:
      test: [CMD, healthcheck.sh, --connect, --innodb_initialized]
      interval: 5s
      start_period: 120s
    volumes: ["mariadb:/var/lib/mysql", "secrets:/run/qiang:ro"]

  sink:
    <<: *qiang
    depends_on:
      mariadb: {condition: service_healthy}
      node-1: {condition: service_healthy}
    command:
      - sink
      - mysql://qiang@mariadb/qiang
      - --create-tables
      - --password-file=/run/qiang/database.password
      - --metrics=0.0.0.0:7410
    environment:
      QIANG_SERVER: node-1:7400,node-2:7400,node-3:7400,node-4:7400
      QIANG_TOKEN: "@/run/qiang/sink.token"
    healthcheck: {disable: true}
    volumes: ["secrets:/run/qiang:ro"]

  prometheus:
    image: docker.io/prom/prometheus:v3.5.0
    restart: unless-stopped
    depends_on: *after-secrets
    ports: ["127.0.0.1:9090:9090"]
    volumes:
      - prometheus:/prometheus
      - secrets:/run/qiang:ro
      - ./compose/prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ./prometheus/alerts.yml:/etc/prometheus/alerts.yml:ro

  grafana:
    image: docker.io/grafana/grafana:12.1.0
    restart: unless-stopped
    depends_on: [prometheus]
    environment:
      # Anyone on this machine may view the dashboard. Nobody can log in to change it.
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_DISABLE_LOGIN_FORM: "true"
      GF_AUTH_BASIC_ENABLED: "false"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/grafana/dashboards/qiang.json
    ports: ["127.0.0.1:3000:3000"]
    volumes:
      - ./compose/grafana-datasources.yml:/etc/grafana/provisioning/datasources/qiang.yml:ro
      - ./compose/grafana-dashboards.yml:/etc/grafana/provisioning/dashboards/qiang.yml:ro
      - ./grafana/dashboard.json:/etc/grafana/dashboards/qiang.json:ro

volumes:
  secrets:
  founding:
  node-1:
  node-2:
  node-3:
  node-4:
  mariadb:
  prometheus:
