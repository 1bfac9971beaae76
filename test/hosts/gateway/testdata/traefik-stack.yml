version: "3.8"
services:
  web:
    image: skep/whoami
    networks: [proxy]
    deploy:
      replicas: 2
      update_config: {monitor: 100ms}
      labels:
        - traefik.enable=true
        - traefik.docker.network=proxy
        - traefik.http.routers.blog-http.rule=Host(`blog.example.com`)
        - traefik.http.routers.blog-http.entrypoints=web
        - traefik.http.routers.blog-http.middlewares=to-https
        - traefik.http.middlewares.to-https.redirectscheme.scheme=https
        - traefik.http.middlewares.to-https.redirectscheme.permanent=true
        - traefik.http.routers.blog.rule=Host(`blog.example.com`)
        - traefik.http.routers.blog.entrypoints=websecure
        - traefik.http.routers.blog.tls.certresolver=le
        - traefik.http.services.blog.loadbalancer.server.port=80
  admin:
    image: skep/whoami
    command: ["-listen", ":8080"]
    networks: [proxy]
    deploy:
      endpoint_mode: dnsrr
      update_config: {monitor: 100ms}
      labels:
        - traefik.enable=true
        - traefik.http.routers.admin.rule=Host(`blog.example.com`) && PathPrefix(`/admin`)
        - traefik.http.routers.admin.entrypoints=websecure
        - traefik.http.routers.admin.tls.certresolver=le
        - traefik.http.routers.admin.middlewares=admin-auth,admin-strip
        - traefik.http.middlewares.admin-auth.basicauth.users=test:$$apr1$$H6uskkkW$$IgXLP6ewTrSuBkTrqE8wj/
        - traefik.http.middlewares.admin-strip.stripprefix.prefixes=/admin
        - traefik.http.services.admin.loadbalancer.server.port=8080
networks:
  proxy:
    driver: overlay
