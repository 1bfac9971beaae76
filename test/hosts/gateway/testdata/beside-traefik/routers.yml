# Routers, entry points and services. Each password is "password".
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
  site:
    <<: *echo
    deploy:
      labels:
        <<: *public
        traefik.http.services.site.loadbalancer.server.port: 3000
        traefik.http.middlewares.password.basicauth.users: ann:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g=
        traefik.http.middlewares.password.basicauth.realm: site
        traefik.http.middlewares.upgrade.redirectscheme.scheme: https
        # A pair of routers without entry points.
        traefik.http.routers.pair.rule: Host(`pair.test`)
        traefik.http.routers.pair.middlewares: upgrade
        traefik.http.routers.pair-secure.rule: Host(`pair.test`)
        traefik.http.routers.pair-secure.tls: "true"
        traefik.http.routers.pair-secure.middlewares: password
        # Only a rule.
        traefik.http.routers.bare.rule: Host(`bare.test`)
        # Both entry points and no label for TLS.
        traefik.http.routers.both.rule: Host(`both.test`)
        traefik.http.routers.both.entrypoints: web,web-secure
        traefik.http.routers.both.middlewares: password
        # The redirect of Traefik's own service.
        traefik.http.routers.shop.rule: Host(`shop.test`)
        traefik.http.routers.shop.entrypoints: web
        traefik.http.routers.shop.middlewares: to-https@swarm
        traefik.http.routers.shop-secure.rule: Host(`shop.test`)
        traefik.http.routers.shop-secure.entrypoints: web-secure
        traefik.http.routers.shop-secure.tls.certresolver: ca
        traefik.http.routers.shop-admin.rule: Host(`shop.test`) && PathPrefix(`/admin`)
        traefik.http.routers.shop-admin.tls: "true"
        traefik.http.routers.shop-admin.middlewares: hardened@file
        traefik.http.routers.plain.rule: Host(`plain.test`)
        traefik.http.routers.plain.entrypoints: web
        traefik.http.routers.plain-private.rule: Host(`plain.test`) && PathPrefix(`/private`)
        traefik.http.routers.plain-private.entrypoints: web
        traefik.http.routers.plain-private.middlewares: password
        traefik.http.routers.third.rule: Host(`third.test`)
        traefik.http.routers.third.entrypoints: third
        traefik.http.routers.lost.rule: Host(`lost.test`)
        traefik.http.routers.lost.entrypoints: web
        traefik.http.routers.lost.middlewares: missing@file
        traefik.http.routers.noop.rule: Host(`noop.test`)
        traefik.http.routers.noop.entrypoints: web
        traefik.http.routers.noop.service: noop@internal
  api:
    <<: *echo
    deploy:
      labels:
        <<: *public
        traefik.http.services.api.loadbalancer.server.port: 80
        traefik.http.services.api.loadbalancer.sticky.cookie.name: task
        traefik.http.services.api.loadbalancer.sticky.cookie.httponly: "true"
        traefik.http.services.checked.loadbalancer.server.port: 3000
        traefik.http.services.checked.loadbalancer.healthcheck.path: /healthz
        traefik.http.services.checked.loadbalancer.healthcheck.port: 8081
        traefik.http.services.checked.loadbalancer.healthcheck.scheme: http
        traefik.http.services.checked.loadbalancer.healthcheck.status: 204
        traefik.http.services.checked.loadbalancer.healthcheck.headers.X-Probe: "1"
        traefik.http.services.closed.loadbalancer.server.port: 9
        traefik.http.routers.query.rule: Host(`plain.test`) && Query(`version`, `2`)
        traefik.http.routers.query.entrypoints: web
        traefik.http.routers.query.service: api
        traefik.http.routers.rules.rule: Host(`plain.test`) && (Method(`DELETE`) || Header(`X-Beta`, `1`) || PathRegexp(`^/v[0-9]+/`)) && !Path(`/v0/`)
        traefik.http.routers.rules.entrypoints: web
        traefik.http.routers.rules.priority: 30
        traefik.http.routers.rules.service: checked
        traefik.http.routers.tenants.rule: HostRegexp(`^[a-z]+\.tenants\.test$$`) || Host(`*.wild.test`)
        traefik.http.routers.tenants.entrypoints: web
        traefik.http.routers.tenants.service: checked
        traefik.http.routers.closed.rule: Host(`closed.test`)
        traefik.http.routers.closed.entrypoints: web
        traefik.http.routers.closed.service: closed
        traefik.tcp.routers.tunnel.rule: HostSNI(`tunnel.test`)
        traefik.tcp.routers.tunnel.entrypoints: web-secure
        traefik.tcp.routers.tunnel.tls: "true"
        traefik.tcp.services.tunnel.loadbalancer.server.port: 80
  # One service of Traefik's on three services of the swarm, of which the first has no task.
  store0:
    <<: *echo
    deploy:
      replicas: 0
      labels: &store
        <<: *public
        traefik.http.routers.store.rule: Host(`store.test`)
        traefik.http.routers.store.entrypoints: web
        traefik.http.services.store.loadbalancer.server.port: 80
  store1:
    <<: *echo
    deploy: {labels: *store}
  store2:
    <<: *echo
    deploy: {labels: *store}
