# The way in from outside: HAProxy on each manager, which looks for services itself.
version: "3"
services:
  haproxy:
    image: registry:5000/haproxy
    command: swarm-ingress
    networks: [ch03]
    volumes: ["/var/run/docker.sock:/var/run/docker.sock"]
    ports: ["80:80", "1936:1936"]
    deploy:
      mode: global
      placement: {constraints: [node.role == manager]}
networks: {ch03: {external: true}}
