# Services that neither proxy may serve.
x-echo: &echo
  image: busybox
  command: /echo/echo
  volumes: ["${ECHO}:/echo:ro"]
  environment: {TASK: "{{.Service.Name}}.{{.Task.Slot}}"}
  networks: [edge]
x-public: &public
  traefik.enable: "true"
  traefik.constraint-label: public
networks:
  edge: {external: true}
services:
  not-enabled:
    <<: *echo
    deploy:
      labels:
        traefik.constraint-label: public
        traefik.http.routers.not-enabled.rule: Host(`not-enabled.test`)
        traefik.http.services.not-enabled.loadbalancer.server.port: 80
  inner:
    <<: *echo
    deploy:
      labels:
        <<: *public
        traefik.constraint-label: internal
        traefik.http.routers.inner.rule: Host(`inner.test`)
        traefik.http.services.inner.loadbalancer.server.port: 80
  dialects:
    <<: *echo
    deploy:
      labels:
        <<: *public
        traefik.frontend.rule: Host:one.test
        traefik.port: 80
        caddy: caddy.test
        caddy.reverse_proxy: "{{upstreams 80}}"
  misplaced:
    <<: *echo
    labels:
      <<: *public
      traefik.http.routers.misplaced.rule: Host(`misplaced.test`)
      traefik.http.services.misplaced.loadbalancer.server.port: 80
