services:
  web:
    build: .
    environment:
      DATABASE_URL: postgresql://postgres@db/postgres
    networks: [data]
    deploy:
      replicas: 3
      labels:
        skep.http.host: ${SKEP_BRANCH}.test
        skep.http.port: "8000"
        skep.http.tls: local
networks:
  data: {external: true}
