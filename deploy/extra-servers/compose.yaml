# One small Redis server. Run it on two machines, which make three servers with the one that you have. It keeps nothing
# on a disk, since clients give a server that comes back empty the held locks. docs/guides/deploy.md has the steps.
name: everlock-redis

services:
  redis:
    image: redis:8.12-alpine
    command:
      - redis-server
      - --port
      - "6380"
      - --requirepass
      - ${PASSWORD:?set it to the password of the two extra servers}
      - --save
      - ""
      - --appendonly
      - "no"
      # A full server refuses new locks instead of being killed.
      - --maxmemory
      - 100mb
      - --maxmemory-policy
      - noeviction
    environment:
      REDISCLI_AUTH: ${PASSWORD}
    # A published port passes by the firewall of the machine, so this must be a private address.
    ports: ["${ADDRESS:?set it to the private IP address of this machine}:6380:6380"]
    healthcheck:
      test: ["CMD", "redis-cli", "-e", "-p", "6380", "ping"]
      interval: 5s
      timeout: 3s
    restart: unless-stopped
    mem_limit: 192m
    user: redis
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    logging:
      driver: json-file
      options: { max-size: 10m, max-file: "3" }
