# oauth2-proxy checks passwords from a file. It never calls its provider, whose addresses are its own loopback.
services:
  auth:
    image: oauth2-proxy:latest
    command:
      - --http-address=0.0.0.0:4180
      - --reverse-proxy
      - --upstream=static://202
      - --set-xauthrequest
      - --htpasswd-file=/users
      - --email-domain=*
      - --cookie-secret=0123456789abcdef0123456789abcdef
      - --cookie-secure=false
      - --client-id=none
      - --client-secret=none
      - --provider=oidc
      - --skip-oidc-discovery
      - --oidc-issuer-url=http://127.0.0.1:1
      - --oidc-jwks-url=http://127.0.0.1:1/keys
      - --login-url=http://127.0.0.1:1/login
      - --redeem-url=http://127.0.0.1:1/token
    deploy:
      placement:
        constraints: [node.role==manager]
    configs:
      - source: users
        target: /users
  wiki:
    image: skep/whoami
    deploy:
      labels:
        traefik.enable: "true"
        traefik.http.routers.wiki.rule: Host(`wiki.test`)
        traefik.http.routers.wiki.middlewares: sso
        traefik.http.middlewares.sso.forwardauth.address: http://auth:4180/
        traefik.http.middlewares.sso.forwardauth.headerfield: X-Auth-Request-User
configs:
  users:
    file: forwardauth-users
