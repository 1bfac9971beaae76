services:
  web:
    ports: !reset [] # requests come through the gateway
    environment:
      GITEA__server__ROOT_URL: https://git.example.com/
    deploy:
      labels:
        skep.http.host: git.example.com
        skep.http.port: 3000
        skep.backup: "0 3 * * *"
