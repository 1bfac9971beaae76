services:
  web:
    image: skep/whoami
    command: [--listen, ":80"]
    environment:
      RELEASE: "1"
    deploy:
      replicas: 5
      labels:
        skep.http.host: shop.test
        skep.http.tls: local
  db:
    image: postgres:15
    volumes: [data:/var/lib/postgresql/data]
    deploy:
      placement:
        constraints: [node.role == worker]
volumes:
  data:
