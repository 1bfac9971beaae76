# An application in a Compose file of today. The store is ready a while after it starts;
# the web server ends at once where it does not find what the store makes then.
name: today
services:
  store:
    image: busybox
    command: ["sh", "-c", "usleep 700000; echo rows > /data/rows; exec sleep 1000"]
    volumes: [data:/data]
    healthcheck: {test: ["CMD", "test", "-s", "/data/rows"], interval: 10s, start_period: 20s, start_interval: 200ms}
    stop_grace_period: 0s
  web:
    build: .
    depends_on: {store: {condition: service_healthy}}
    volumes: ["data:/data:ro"]
    secrets: [word]
    configs: [{source: motto, target: /motto}, {source: inline, target: /inline}]
    ports: ["8091:80"]
    healthcheck: {test: ["CMD", "wget", "-q", "-O", "/dev/null", "http://127.0.0.1/"], interval: 10s, start_period: 20s, start_interval: 200ms}
    stop_grace_period: 0s
    develop: {watch: [{action: sync, path: ./site, target: /site}]}
  tool:
    image: busybox
    profiles: [tools]
    command: ["cat", "/data/rows"]
    volumes: ["data:/data:ro"]
volumes: {data: {}}
secrets: {word: {file: ./word}}
configs: {motto: {file: ./motto}, inline: {content: "made of ${COMPOSE_PROJECT_NAME}\n"}}
