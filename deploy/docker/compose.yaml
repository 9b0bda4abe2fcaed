# A three-node cluster for other containers on the same host. Run once, in this directory:
#
#   ./stage.sh
#   mkdir --mode 700 secrets
#   openssl rand -hex 32 > secrets/client-secret
#   openssl rand -hex 32 > secrets/peer-secret
#
#   docker compose up --detach --wait   # starts the nodes
#   docker compose run --rm init        # initializes the cluster, after the first start only
#
# Clients on the network `ticketing` connect to ticketing-a:5225,ticketing-b:5225,ticketing-c:5225.
#
# Compose mounts each secret as a single file, because the nodes' user cannot enter `secrets`. To rotate one, edit it in
# place and run `docker compose kill --signal HUP`. After a rename, the nodes warn, and need a restart, one at a time.
name: ticketing

x-node: &node
  image: ticketing
  # The image is built locally. An image of this name in a registry is not ours.
  pull_policy: never
  build:
    context: ../..
    dockerfile: deploy/docker/Dockerfile
  networks: [ticketing]
  secrets: [client-secret, peer-secret]
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-environment: &environment
  TICKETING_CLUSTER: >-
    a=ticketing-a:5235@ticketing-a:5225,b=ticketing-b:5235@ticketing-b:5225,c=ticketing-c:5235@ticketing-c:5225
  TICKETING_PEER_LISTEN: 0.0.0.0:5235
  TICKETING_PEER_SECRET_FILE: /run/secrets/peer-secret
  TICKETING_CLIENT_SECRET_FILE: /run/secrets/client-secret
  # For `docker compose exec ticketing-a ticketing …`
  TICKETING_SERVERS: ticketing-a:5225,ticketing-b:5225,ticketing-c:5225

services:
  ticketing-a:
    <<: *node
    environment: { <<: *environment, TICKETING_SLOT: a }
    volumes: ["data-a:/var/lib/ticketing"]

  ticketing-b:
    <<: *node
    environment: { <<: *environment, TICKETING_SLOT: b }
    volumes: ["data-b:/var/lib/ticketing"]

  ticketing-c:
    <<: *node
    environment: { <<: *environment, TICKETING_SLOT: c }
    volumes: ["data-c:/var/lib/ticketing"]

  init:
    <<: *node
    profiles: [init]
    restart: "no"
    environment: *environment
    # No grace period is needed, because no client can hold a lock from an earlier cluster.
    command: [init, --restart-grace, "0"]

networks:
  ticketing:
    # Compose would otherwise name it ticketing_ticketing.
    name: ticketing

volumes:
  data-a:
  data-b:
  data-c:

secrets:
  client-secret:
    file: secrets/client-secret
  peer-secret:
    file: secrets/peer-secret
