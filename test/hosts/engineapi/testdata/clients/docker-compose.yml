version: "3.8"
services:
  app:
    build: {context: app, args: {V: "${V}"}}
    depends_on: [web]
    volumes: [data:/data]
    secrets: [word]
    stop_grace_period: 1s
  web:
    image: nginx
    ports: ["8090:80"]
    stop_grace_period: 1s
volumes: {data: {}}
secrets: {word: {file: ./word}}
