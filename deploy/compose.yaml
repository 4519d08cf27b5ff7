# Three nodes on one machine, to try things out: docker compose -f deploy/compose.yaml up
# For real use, run each node on a machine of its own.
x-node: &node
  image: fencepost
  pull_policy: never # n1 builds it; in a registry, this name is somebody else's
  read_only: true
  cap_drop: [ALL]
  restart: unless-stopped
  stop_grace_period: 30s
  environment: &environment
    FENCEPOST_DATA_DIR: /data
    FENCEPOST_HTTP_ADDR: 0.0.0.0:7001
    FENCEPOST_RAFT_ADDR: 0.0.0.0:7101
    FENCEPOST_PEERS: http://n1:7001,http://n2:7001,http://n3:7001
    FENCEPOST_EXPECT: "3"
    FENCEPOST_INSECURE_NO_AUTH: "true" # the ports below are open to this machine only
services:
  n1:
    <<: *node
    build: {context: .., dockerfile: deploy/Containerfile}
    pull_policy: build
    environment: {<<: *environment, FENCEPOST_NAME: n1, FENCEPOST_ADVERTISE_HTTP: "n1:7001", FENCEPOST_ADVERTISE_RAFT: "n1:7101"}
    ports: ["127.0.0.1:7001:7001"]
    volumes: ["n1:/data"]
  n2:
    <<: *node
    environment: {<<: *environment, FENCEPOST_NAME: n2, FENCEPOST_ADVERTISE_HTTP: "n2:7001", FENCEPOST_ADVERTISE_RAFT: "n2:7101"}
    ports: ["127.0.0.1:7002:7001"]
    volumes: ["n2:/data"]
  n3:
    <<: *node
    environment: {<<: *environment, FENCEPOST_NAME: n3, FENCEPOST_ADVERTISE_HTTP: "n3:7001", FENCEPOST_ADVERTISE_RAFT: "n3:7101"}
    ports: ["127.0.0.1:7003:7001"]
    volumes: ["n3:/data"]
volumes: {n1: {}, n2: {}, n3: {}}
