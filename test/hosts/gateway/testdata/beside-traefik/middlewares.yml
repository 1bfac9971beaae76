# A router for each middleware.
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
  auth:
    <<: *echo
    deploy:
      labels:
        <<: *public
        traefik.http.services.auth.loadbalancer.server.port: 3000
        traefik.http.routers.login.rule: Host(`login.test`)
        traefik.http.routers.login.tls: "true"
        traefik.http.middlewares.sign-in.forwardauth.address: http://auth:3000/verify?from=proxy
        traefik.http.middlewares.sign-in.forwardauth.authresponseheaders: Remote-User,Remote-Groups
  app:
    <<: *echo
    deploy:
      labels:
        <<: *public
        traefik.http.services.app.loadbalancer.server.port: 80
        traefik.http.routers.guarded.rule: Host(`guarded.test`)
        traefik.http.routers.guarded.tls: "true"
        traefik.http.routers.guarded.middlewares: sign-in
        traefik.http.routers.cors.rule: Host(`cors.test`)
        traefik.http.routers.cors.middlewares: cors
        traefik.http.middlewares.cors.headers.accesscontrolalloworiginlist: https://a.test,https://b.test
        traefik.http.middlewares.cors.headers.accesscontrolallowmethods: GET,PUT
        traefik.http.middlewares.cors.headers.accesscontrolallowheaders: X-Token
        traefik.http.middlewares.cors.headers.accesscontrolexposeheaders: X-Total
        traefik.http.middlewares.cors.headers.accesscontrolallowcredentials: "true"
        traefik.http.middlewares.cors.headers.accesscontrolmaxage: 100
        traefik.http.middlewares.cors.headers.addvaryheader: "true"
        traefik.http.routers.strip.rule: Host(`strip.test`)
        traefik.http.routers.strip.middlewares: strip,add
        traefik.http.middlewares.strip.stripprefix.prefixes: /app
        traefik.http.middlewares.add.addprefix.prefix: /v1
        traefik.http.routers.strip-regex.rule: Host(`strip-regex.test`)
        traefik.http.routers.strip-regex.middlewares: strip-regex
        traefik.http.middlewares.strip-regex.stripprefixregex.regex: /users/[0-9]+
        traefik.http.routers.replace.rule: Host(`replace.test`)
        traefik.http.routers.replace.middlewares: replace
        traefik.http.middlewares.replace.replacepath.path: /index
        traefik.http.routers.replace-regex.rule: Host(`replace-regex.test`)
        traefik.http.routers.replace-regex.middlewares: replace-regex
        traefik.http.middlewares.replace-regex.replacepathregex.regex: ^/old/(.*)
        traefik.http.middlewares.replace-regex.replacepathregex.replacement: /new/$$1
        traefik.http.routers.www.rule: Host(`www.moved.test`)
        traefik.http.routers.www.middlewares: www
        traefik.http.middlewares.www.redirectregex.regex: ^(https?)://www\.(.*)
        traefik.http.middlewares.www.redirectregex.replacement: $${1}://$${2}
        traefik.http.middlewares.www.redirectregex.permanent: "true"
        traefik.http.routers.small.rule: Host(`small.test`)
        traefik.http.routers.small.middlewares: small
        traefik.http.middlewares.small.buffering.maxrequestbodybytes: 2
        traefik.http.routers.zipped.rule: Host(`zipped.test`)
        traefik.http.routers.zipped.middlewares: zipped
        traefik.http.middlewares.zipped.compress.minresponsebodybytes: 10
        # No test has an address in 203.0.113.0/24, but a trusted proxy may name one.
        traefik.http.routers.office.rule: Host(`office.test`)
        traefik.http.routers.office.middlewares: office
        traefik.http.middlewares.office.ipallowlist.sourcerange: 203.0.113.0/24
        traefik.http.routers.depth.rule: Host(`depth.test`)
        traefik.http.routers.depth.middlewares: depth
        traefik.http.middlewares.depth.ipallowlist.sourcerange: 203.0.113.0/24
        traefik.http.middlewares.depth.ipallowlist.ipstrategy.depth: 1
        traefik.http.routers.excluded.rule: Host(`excluded.test`)
        traefik.http.routers.excluded.middlewares: excluded
        traefik.http.middlewares.excluded.ipallowlist.sourcerange: 203.0.113.0/24
        traefik.http.middlewares.excluded.ipallowlist.ipstrategy.excludedips: 198.51.100.0/24
        traefik.http.routers.client.rule: Host(`client.test`) && ClientIP(`203.0.113.0/24`)
