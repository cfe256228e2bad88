# A cluster of three machines on one host: each has a controller and a node; clients connect to the router.
# docs/operate/containers.md has the commands.

name: rangekeeper

x-daemon: &daemon
  image: rangekeeper:local
  restart: unless-stopped
  # Leaderships are handed over, and what is under way is answered.
  stop_grace_period: 75s
  # Every program reads its own: KVNODE_LISTEN_RPC is `listen.rpc` of a node's settings file.
  environment:
    KVCONTROLLERD_DATA: /var/lib/rangekeeper/controller
    KVCONTROLLERD_PEERS: controller-1=controller-1:7300,controller-2=controller-2:7300,controller-3=controller-3:7300
    KVCONTROLLERD_LISTEN_RPC: ":7300"
    KVCONTROLLERD_LISTEN_ADMIN: ":7301"
    KVNODE_DATA: /var/lib/rangekeeper/node
    KVNODE_CONTROLLERS: &controllers controller-1:7300,controller-2:7300,controller-3:7300
    KVNODE_LISTEN_RPC: ":7400"
    KVNODE_LISTEN_ADMIN: ":7401"
    KVROUTER_CONTROLLERS: *controllers
    KVROUTER_LISTEN_RESP: ":6379"
    KVROUTER_LISTEN_ADMIN: ":7501"
    KVROUTER_SECURITY_DIR: /var/lib/rangekeeper/security
    KVCTL_CONTROLLERS: *controllers
    # No authentication within this project's network, which only this host can reach. Require it before you publish
    # a port on another address or attach other containers.
    KVCONTROLLERD_SECURITY_MODE: open
    KVNODE_SECURITY_MODE: open
    KVROUTER_SECURITY_MODE: open

# Whether a process makes progress, not whether the cluster does: no restart brings a majority back.
x-controller: &controller
  <<: *daemon
  healthcheck: {test: curl --fail --silent http://127.0.0.1:7301/livez, interval: 5s}

x-node: &node
  <<: *daemon
  healthcheck: {test: curl --fail --silent http://127.0.0.1:7401/livez, interval: 5s}

services:
  controller-1:
    <<: *controller
    command: kvcontrollerd --name controller-1
    volumes: ["controller-1:/var/lib/rangekeeper"]
  controller-2:
    <<: *controller
    command: kvcontrollerd --name controller-2
    volumes: ["controller-2:/var/lib/rangekeeper"]
  controller-3:
    <<: *controller
    command: kvcontrollerd --name controller-3
    volumes: ["controller-3:/var/lib/rangekeeper"]

  node-1:
    <<: *node
    command: kvnode --name node-1
    volumes: ["node-1:/var/lib/rangekeeper"]
  node-2:
    <<: *node
    command: kvnode --name node-2
    volumes: ["node-2:/var/lib/rangekeeper"]
  node-3:
    <<: *node
    command: kvnode --name node-3
    volumes: ["node-3:/var/lib/rangekeeper"]

  router-1:
    <<: *daemon
    command: kvrouter --name router-1
    healthcheck: {test: curl --fail --silent http://127.0.0.1:7501/livez, interval: 5s}
    # For this host alone: whoever reaches it may read and write, unless clients need a password.
    ports: ["127.0.0.1:6379:6379"]
    # For its certificate, where the cluster gives any.
    volumes: ["router-1:/var/lib/rangekeeper"]

volumes: {controller-1: , controller-2: , controller-3: , node-1: , node-2: , node-3: , router-1: }
