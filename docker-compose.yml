# Five independent Redis nodes, two proxies, and a load balancer on http://127.0.0.1:8080. This is an example:
# in production, run the nodes on different machines.
#
#   docker compose up --build --detach
#
# New nodes grant no locks until the longest lease has passed, and the command waits for that. With the 30 s
# below, it takes less than a minute after the build.
#
# There is no authentication. Therefore, the load balancer listens on loopback only, and the Redis nodes have
# an internal network.

x-redis: &redis
  image: redis:7.4-alpine
  # If nodes lose locks, two clients can hold the same lock. Therefore, each write is synced to the disk
  # before it is acknowledged, and no key is evicted.
  command:
    - redis-server
    - --save
    - ""
    - --appendonly
    - "yes"
    - --appendfsync
    - always
    - --no-appendfsync-on-rewrite
    - "no"
    - --maxmemory-policy
    - noeviction
  healthcheck:
    test: ["CMD", "redis-cli", "ping"]
    interval: 2s
    timeout: 2s
    retries: 15
  networks: [nodes]
  restart: unless-stopped

x-everlock: &everlock
  # Each service gets a tag of its own. They share one build through the cache.
  build: .
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-proxy: &proxy
  <<: *everlock
  command: ["serve", "--listen", "0.0.0.0:8080", "--allow-unauthenticated"]
  environment:
    # The load balancer needs two seconds to detect that a proxy shuts down.
    EVERLOCK_DRAIN_DELAY: 3s
    # Limits for each identity on each proxy. Without authentication, all clients have the same one.
    EVERLOCK_IDENTITY_MAX_STORED: 256MiB
    EVERLOCK_IDENTITY_RATE: "10000"
    EVERLOCK_NODES: redis://redis-1:6379,redis://redis-2:6379,redis://redis-3:6379,redis://redis-4:6379,redis://redis-5:6379
  # The proxy is ready when it reaches a quorum of nodes.
  healthcheck:
    test: ["CMD", "/usr/local/bin/everlock", "health", "--url", "http://127.0.0.1:8080/readyz"]
    interval: 2s
    timeout: 3s
    retries: 3
    # Longer than the recovery wait, also that of volumes with the default of five minutes.
    start_period: 6m
  depends_on:
    init:
      condition: service_completed_successfully
  networks: [nodes, front]
  restart: unless-stopped
  # Longer than EVERLOCK_DRAIN_DELAY and --drain-timeout (8 s) together.
  stop_grace_period: 15s

services:
  redis-1:
    <<: *redis
    volumes: ["redis-1:/data"]
  redis-2:
    <<: *redis
    volumes: ["redis-2:/data"]
  redis-3:
    <<: *redis
    volumes: ["redis-3:/data"]
  redis-4:
    <<: *redis
    volumes: ["redis-4:/data"]
  redis-5:
    <<: *redis
    volumes: ["redis-5:/data"]

  # Initialises new nodes. Nodes that have all lost their data look like new ones, so --unattended lets them
  # wait until earlier leases have ended. Existing volumes keep their limits: write those here, also after
  # `cluster set`, since these apply if all volumes are lost.
  init:
    <<: *everlock
    command:
      - cluster
      - init
      - --unattended
      - --max-lease
      - 30s
      - --keep-limits
      - --node
      - redis://redis-1:6379
      - --node
      - redis://redis-2:6379
      - --node
      - redis://redis-3:6379
      - --node
      - redis://redis-4:6379
      - --node
      - redis://redis-5:6379
    # The health check of the image needs a proxy.
    healthcheck:
      disable: true
    depends_on:
      redis-1: { condition: service_healthy }
      redis-2: { condition: service_healthy }
      redis-3: { condition: service_healthy }
      redis-4: { condition: service_healthy }
      redis-5: { condition: service_healthy }
    networks: [nodes]

  proxy-1:
    <<: *proxy
  proxy-2:
    <<: *proxy

  balancer:
    image: haproxy:3.2-alpine
    volumes: ["./deploy/haproxy.cfg:/usr/local/etc/haproxy/haproxy.cfg:ro"]
    ports: ["127.0.0.1:8080:8080"]
    healthcheck:
      test: ["CMD", "wget", "-q", "-O", "/dev/null", "http://127.0.0.1:8080/readyz"]
      interval: 2s
      timeout: 3s
      retries: 15
    depends_on:
      proxy-1: { condition: service_healthy }
      proxy-2: { condition: service_healthy }
    networks: [front]
    restart: unless-stopped

networks:
  # Not reachable from outside, and without access to other networks.
  nodes:
    internal: true
  front: {}

volumes:
  redis-1: {}
  redis-2: {}
  redis-3: {}
  redis-4: {}
  redis-5: {}
