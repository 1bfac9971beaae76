services:
  nginx:
    ports: ["8080:80"]
