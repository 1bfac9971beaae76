services:
  web:
    image: prometheus
    container_name: metrics
    restart: unless-stopped
    volumes: ["./config:/etc/prometheus", "./data:/prometheus"]
