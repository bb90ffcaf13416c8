# A secured cluster of three nodes on one host: docker compose up -d
# docs/CONTAINERS.md describes it.
name: bilrost

x-container: &container
  image: ${BILROST_IMAGE:-bilrost:latest}
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-environment: &environment
  clusterConfig_env: ${BILROST_CLUSTER:-bilrost}
  clusterConfig_clusterDomainName: nodes
  clusterConfig_founders: node1,node2,node3

x-node: &node
  <<: *container
  command: [--config, /etc/bilrost/cluster.conf]
  depends_on:
    secrets: {condition: service_completed_successfully}
  restart: unless-stopped
  stop_grace_period: 910s  # drain_seconds
  networks:
    default: {aliases: [nodes]}

x-connect: &connect
  <<: *container
  profiles: [connectors]
  entrypoint: [bilrost-connect]
  healthcheck: {disable: true}
  depends_on: [node1, node2, node3]
  restart: unless-stopped
x-files: &files "${BILROST_CONNECTOR_FILES:-files}:/etc/bilrost-connect:ro"

services:
  secrets:
    <<: *container
    # $$0: further names for the certificate, separated by blanks
    entrypoint: [sh, -c, "exec bilrost-secrets /etc/bilrost/secrets localhost 127.0.0.1 nodes node1 node2 node3 $$0", "${BILROST_NAMES:-}"]
    healthcheck: {disable: true}
    network_mode: none
    volumes: ["secrets:/etc/bilrost/secrets"]
  node1:
    <<: *node
    hostname: node1
    environment: {<<: *environment, clusterConfig_host: node1}
    ports: ["${BILROST_BIND:-127.0.0.1}:8883:8883", "127.0.0.1:8091:8091"]
    volumes: ["data1:/var/lib/bilrost", "run1:/run/bilrost", "secrets:/etc/bilrost/secrets:ro"]
  node2:
    <<: *node
    hostname: node2
    environment: {<<: *environment, clusterConfig_host: node2}
    ports: ["${BILROST_BIND:-127.0.0.1}:8884:8883", "127.0.0.1:8092:8091"]
    volumes: ["data2:/var/lib/bilrost", "run2:/run/bilrost", "secrets:/etc/bilrost/secrets:ro"]
  node3:
    <<: *node
    hostname: node3
    environment: {<<: *environment, clusterConfig_host: node3}
    ports: ["${BILROST_BIND:-127.0.0.1}:8885:8883", "127.0.0.1:8093:8091"]
    volumes: ["data3:/var/lib/bilrost", "run3:/run/bilrost", "secrets:/etc/bilrost/secrets:ro"]
  connect1:
    <<: *connect
    command: [--host, node1, --broker, "unix:/run/bilrost/connect.sock"]
    volumes: ["run1:/run/bilrost", *files]
  connect2:
    <<: *connect
    command: [--host, node2, --broker, "unix:/run/bilrost/connect.sock"]
    volumes: ["run2:/run/bilrost", *files]
  connect3:
    <<: *connect
    command: [--host, node3, --broker, "unix:/run/bilrost/connect.sock"]
    volumes: ["run3:/run/bilrost", *files]

volumes: {secrets: {}, files: {}, data1: {}, data2: {}, data3: {}, run1: {}, run2: {}, run3: {}}
