services:
  web:
    ports: !reset [] # requests come through the gateway
    deploy:
      labels:
        skep.http.host: blog.example.com
        skep.backup: "0 3 * * *"
  db:
    deploy:
      labels:
        skep.backup: "0 3 * * *"
