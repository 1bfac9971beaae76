x-app: &app
  build: .
  environment:
    DATABASE_URL: postgresql+psycopg2://postgres:${DB_PASSWORD:?set it in .env}@db/postgres

services:
  nginx:
    image: nginx
    restart: unless-stopped
    volumes:
      - ./nginx.conf:/etc/nginx/conf.d/default.conf:ro
    depends_on: [web]
  web:
    <<: *app
    restart: unless-stopped
    healthcheck:
      test: [CMD, python, -c, "import urllib.request; urllib.request.urlopen('http://127.0.0.1:8000/health')"]
    depends_on:
      migrate: {condition: service_completed_successfully}
  worker:
    <<: *app
    command: python worker.py
    restart: unless-stopped
    depends_on:
      migrate: {condition: service_completed_successfully}
  migrate:
    <<: *app
    command: alembic upgrade head
    depends_on:
      db: {condition: service_healthy}
  db:
    image: postgres:15
    restart: unless-stopped
    environment:
      POSTGRES_PASSWORD: ${DB_PASSWORD:?set it in .env}
    volumes:
      - data:/var/lib/postgresql/data
    healthcheck:
      test: pg_isready -h 127.0.0.1 -U postgres

volumes:
  data:
