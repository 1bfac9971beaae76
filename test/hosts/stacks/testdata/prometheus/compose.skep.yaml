services:
  web:
    deploy:
      labels:
        skep.http.host: metrics.example.com
        skep.http.port: 9090
        skep.backup: "0 3 * * *"
