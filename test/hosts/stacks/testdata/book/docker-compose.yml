# A registry, and four hosts for a swarm: containers with a daemon of their own.
version: "3"
services:
  registry:
    container_name: registry
    image: registry
    ports: ["5000:5000"]
    volumes: ["./images:/var/lib/registry"]
  manager: &host
    container_name: manager
    image: skep
    privileged: true
    tty: true
    depends_on: [registry]
    command: --insecure-registry registry:5000
    ports: ["8000:80", "9000:9000"]
    volumes: ["./stack:/stack"]
  worker01: &worker
    <<: *host
    container_name: worker01
    ports: []
    expose: ["7946", "7946/udp", "4789/udp"]
  worker02:
    <<: *worker
    container_name: worker02
  worker03:
    <<: *worker
    container_name: worker03
