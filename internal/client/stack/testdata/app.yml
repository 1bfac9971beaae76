version: "3.8"
services:
  web:
    image: busybox:1
    command: ["httpd", "-f", "-p", "80", "-h", "/www"]
    init: true
    ports:
      - "8090:80"
    networks: [front]
    configs:
      - source: page
        target: /www/index.html
    deploy:
      replicas: 3
      update_config: {parallelism: 2, delay: 1s, order: start-first}
      restart_policy: {condition: on-failure, delay: 2s, max_attempts: 3}
      resources:
        limits: {cpus: "0.50", memory: 32M}
      labels: {tier: front}
    healthcheck:
      test: ["CMD", "true"]
      interval: 5s
  worker:
    image: busybox:1
    command: sleep 3600
    init: true
    environment:
      MODE: batch
    networks: [front, back]
    secrets: [token]
    volumes:
      - data:/data
    depends_on: [web]
    deploy:
      mode: global
      placement:
        constraints: [node.role == worker]
networks:
  front: {}
  back:
    driver: overlay
    attachable: true
volumes:
  data: {}
configs:
  page:
    file: ./index.html
secrets:
  token:
    file: ./token.txt
