services:
  nginx:
    deploy:
      labels:
        skep.http.host: guestbook.example.com
  db:
    deploy:
      labels:
        skep.backup: "0 3 * * *"
