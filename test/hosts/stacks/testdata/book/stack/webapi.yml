# An application and a proxy before it, which leave the manager to itself.
version: "3"
services:
  nginx:
    image: registry:5000/nginx
    environment: {BACKEND_HOST: "echo_api:80", SERVICE_PORTS: 80}
    command:
      - sh
      - -c
      - |
        cat >/etc/nginx/conf.d/default.conf <<END
        server {
          listen 80;
          resolver 127.0.0.11;
          set \$$backend http://$$BACKEND_HOST;
          location / { proxy_pass \$$backend; }
        }
        END
        exec nginx -g 'daemon off;'
    depends_on: [api]
    networks: [ch03]
    deploy: &away
      replicas: 3
      placement: {constraints: [node.role != manager]}
  api:
    image: registry:5000/example/echo
    networks: [ch03]
    deploy: *away
networks: {ch03: {external: true}}
