services:
  web:
    image: gitea/gitea:1.25
    restart: unless-stopped
    ports: ["3000:3000"]
    environment:
      GITEA__database__DB_TYPE: sqlite3
      GITEA__security__INSTALL_LOCK: "true"
      GITEA__server__DISABLE_SSH: "true"
      GITEA__service__DISABLE_REGISTRATION: "true"
    volumes:
      - ./data:/data
      - ./config/templates:/data/gitea/templates # not read-only, since the image changes its owner
    healthcheck:
      test: [CMD, wget, -q, -O, /dev/null, "http://127.0.0.1:3000/api/healthz"]
      interval: 5s
      start_period: 2m
