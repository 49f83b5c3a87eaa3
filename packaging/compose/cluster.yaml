# Three nodes on a private network, without TLS for clients. docs/operating/containers.md is the guide.
name: plimsoll-cluster

x-settings: &settings
  # The names that clients use, beside localhost. Others get 421.
  PLIMSOLL_BROKER__HOSTS: plimsoll-1,plimsoll-2,plimsoll-3
  PLIMSOLL_CLUSTER__JOIN: plimsoll-1:7274,plimsoll-2:7274,plimsoll-3:7274
  # Set BOOTSTRAP=true only for the first start.
  PLIMSOLL_CLUSTER__BOOTSTRAP: ${BOOTSTRAP:-false}

# The nodes wait for each other, so none may have depends_on for another.
x-node: &node
  image: plimsoll
  pull_policy: never
  command: >-
    serve --data /data --listen 0.0.0.0:7272 --amqp 0.0.0.0:5672 --plain --admin-token-file /run/secrets/token
    --cluster 0.0.0.0:7274 --secret-file /run/secrets/secret
  # Compose cannot give a secret from a variable to a container that is read_only.
  secrets: [{ source: token, mode: 0444 }, { source: secret, mode: 0444 }]
  cap_drop: [ALL]
  restart: unless-stopped
  # A node serves on for cluster.stop_delay, and then finishes its requests. A disk that hangs adds 30 s.
  stop_grace_period: 60s

services:
  plimsoll-1:
    <<: *node
    environment: { <<: *settings, PLIMSOLL_CLUSTER__ADDRESS: "plimsoll-1:7274" }
    ports: ["127.0.0.1:7281:7272", "127.0.0.1:5681:5672"]
    volumes: [data-1:/data]
  plimsoll-2:
    <<: *node
    environment: { <<: *settings, PLIMSOLL_CLUSTER__ADDRESS: "plimsoll-2:7274" }
    ports: ["127.0.0.1:7282:7272", "127.0.0.1:5682:5672"]
    volumes: [data-2:/data]
  plimsoll-3:
    <<: *node
    environment: { <<: *settings, PLIMSOLL_CLUSTER__ADDRESS: "plimsoll-3:7274" }
    ports: ["127.0.0.1:7283:7272", "127.0.0.1:5683:5672"]
    volumes: [data-3:/data]

volumes:
  data-1:
  data-2:
  data-3:

secrets:
  token: { environment: PLIMSOLL_TOKEN }
  secret: { environment: CLUSTER_SECRET }
