# Three nodes of the key-value service on one machine. See docs/operations/deployment.md.
name: rxraft

# The HTTP addresses are those that the host sees, so that its browser and its `rxraft` command reach every node.
x-peers: &peers --peers=a=raft_a:7101/127.0.0.1:8101,b=raft_b:7101/127.0.0.1:8102,c=raft_c:7101/127.0.0.1:8103

# No `depends_on`: a new cluster needs all its nodes, so no node may wait for another.
x-node: &node
  build: { context: ../.., dockerfile: examples/deployment/Dockerfile }
  restart: unless-stopped
  init: true # as process 1, the node could not kill itself when its disk hangs
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  secrets: [secret, tokens]
  stop_grace_period: 10s
  environment:
    RXRAFT_ENDPOINT: raft_a:8101,raft_b:8101,raft_c:8101
  healthcheck:
    test: [CMD, node, -e, "fetch('http://127.0.0.1:8101/readyz').then(({ ok }) => process.exit(ok ? 0 : 1))"]
    interval: 5s
    timeout: 3s
    start_period: 5m

# --plain-http is right while the ports are published only on 127.0.0.1. For other machines, use --http-cert and --http-key.
services:
  raft_a:
    <<: *node
    command:
      - serve
      - --id=a
      - *peers
      - --listen=0.0.0.0:7101
      - --http=0.0.0.0:8101
      - --plain-http
      - --data=/data/node
      - --secret-file=/run/secrets/secret
      - --tokens=/run/secrets/tokens
    ports: ["127.0.0.1:8101:8101"]
    volumes: ["a:/data"]
  raft_b:
    <<: *node
    command:
      - serve
      - --id=b
      - *peers
      - --listen=0.0.0.0:7101
      - --http=0.0.0.0:8101
      - --plain-http
      - --data=/data/node
      - --secret-file=/run/secrets/secret
      - --tokens=/run/secrets/tokens
    ports: ["127.0.0.1:8102:8101"]
    volumes: ["b:/data"]
  raft_c:
    <<: *node
    command:
      - serve
      - --id=c
      - *peers
      - --listen=0.0.0.0:7101
      - --http=0.0.0.0:8101
      - --plain-http
      - --data=/data/node
      - --secret-file=/run/secrets/secret
      - --tokens=/run/secrets/tokens
    ports: ["127.0.0.1:8103:8101"]
    volumes: ["c:/data"]

volumes: { a: {}, b: {}, c: {} }

secrets:
  secret: { file: ./secrets/secret }
  tokens: { file: ./secrets/tokens }
