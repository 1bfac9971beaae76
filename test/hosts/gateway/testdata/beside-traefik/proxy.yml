# Traefik on ports 8080 and 8443, with a middleware that other stacks use.
services:
  traefik:
    image: traefik
    command: >-
      --global.checknewversion=false --global.sendanonymoususage=false
      --providers.swarm.exposedbydefault=false --providers.swarm.network=edge --providers.swarm.refreshseconds=1s
      "--providers.swarm.constraints=Label(`traefik.constraint-label`, `public`)"
      --providers.file.filename=/dynamic.yml --providers.providersthrottleduration=100ms
      --entrypoints.web.address=:80 --entrypoints.web-secure.address=:443 --entrypoints.third.address=:5000
      --certificatesresolvers.ca.acme.caserver=https://127.0.0.1:1/ --certificatesresolvers.ca.acme.tlschallenge=true
      --certificatesresolvers.ca.acme.storage=/tmp/acme.json
      ${TRAEFIK_FLAGS}
    ports:
      - {target: 80, published: 8080, mode: host}
      - {target: 443, published: 8443, mode: host}
    volumes: ["/var/run/docker.sock:/var/run/docker.sock", "${TRAEFIK_MOUNT}"]
    configs: [{source: dynamic, target: /dynamic.yml}]
    networks: [edge]
    deploy:
      labels:
        traefik.enable: "true"
        traefik.constraint-label: public
        traefik.http.middlewares.to-https.redirectscheme.scheme: https
        traefik.http.middlewares.to-https.redirectscheme.permanent: "true"
        traefik.http.routers.dashboard.rule: Host(`traefik.test`)
        traefik.http.routers.dashboard.service: noop@internal
        traefik.http.routers.dashboard.entrypoints: third
        traefik.http.services.unused.loadbalancer.server.port: 1
configs:
  dynamic: {file: dynamic.yml}
networks:
  edge: {external: true}
