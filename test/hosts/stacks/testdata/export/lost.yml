# A stack with many options, which skep and docker can both deploy.
version: "3.9"
services:
  web:
    image: busybox:1
    entrypoint: [sh, -c]
    command: ["echo $$HOME\nsleep 1000"]
    environment: {PASSWORD: "hunter$$2", DEBUG: "no", PORTS: "22:22", EMPTY: ""}
    labels: {note: "a: b # c"}
    hostname: "{{.Service.Name}}"
    user: "33:33"
    working_dir: /tmp
    init: true
    read_only: true
    stop_signal: SIGINT
    stop_grace_period: 1s
    ports: ["8090:80", {target: 53, published: 5353, protocol: udp, mode: host}]
    networks: {default: , back: {aliases: [www]}}
    volumes: ["data:/data:nocopy", "/etc/hostname:/etc/host:ro", {type: tmpfs, target: /tmp, tmpfs: {size: 1048576}}]
    configs: [{source: page, target: /page, mode: 0440, uid: "33"}]
    secrets: [{source: token, target: /run/secrets/token}]
    healthcheck: {test: "true | true", interval: 200ms, retries: 50}
    dns_search: [example.test]
    extra_hosts: ["b:192.0.2.2", "a:192.0.2.1"]
    cap_drop: [NET_RAW]
    sysctls: {net.ipv4.ip_unprivileged_port_start: 0}
    ulimits: {nofile: {soft: 512, hard: 1024}}
    logging: {driver: json-file, options: {max-size: 1m}}
    deploy:
      labels: {team: bees}
      placement: {constraints: [node.role == manager], preferences: [{spread: node.labels.zone}]}
      resources: {limits: {cpus: "0.5", memory: 64M}, reservations: {memory: 8M}}
      restart_policy: {condition: on-failure, delay: 1s, max_attempts: 9}
      update_config: {parallelism: 0, order: start-first, failure_action: rollback, monitor: 1s}
  agent:
    image: busybox:1
    command: sleep 1000
    init: true
    networks: [outside]
    deploy: {mode: global}
networks:
  back: {attachable: true, labels: {a: b}, ipam: {config: [{subnet: 172.29.7.0/24}]}}
  outside: {external: true, name: host}
volumes: {data: {labels: {a: b}}}
configs: {page: {file: page.txt}}
secrets: {token: {file: page.txt}}
