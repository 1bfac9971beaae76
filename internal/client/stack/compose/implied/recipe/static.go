package recipe

import (
	"path"

	"github.com/skep-dev/skep/internal/errs"
)

// nginxConfig needs no root. Its argument answers paths that have no file and do not look like one.
const nginxConfig = `pid /tmp/nginx.pid;
error_log stderr;
events {}
http {
  include /etc/nginx/mime.types;
  default_type application/octet-stream;
  access_log /dev/stdout;
  client_body_temp_path /tmp/body;
  proxy_temp_path /tmp/proxy;
  fastcgi_temp_path /tmp/fastcgi;
  uwsgi_temp_path /tmp/uwsgi;
  scgi_temp_path /tmp/scgi;
  sendfile on;
  server_tokens off;
  absolute_redirect off;
  log_not_found off;
  gzip on;
  gzip_types text/css application/javascript text/javascript application/json image/svg+xml;
  server {
    listen 8080;
    root /site;
    error_page 404 /404.html;
    location ~ /\.(?!well-known/)|^/compose\.skep\.|\.php$ { return 404; }
    location ~ \.html$ { add_header Cache-Control no-cache; }
    location ~ \.mjs$ { default_type text/javascript; }
    location ~ \.(js|css|map|json|png|jpe?g|gif|svg|ico|webp|avif|woff2?|txt|xml)$ {}
    location / { add_header Cache-Control no-cache; try_files $uri $uri.html $uri/ %s; }
  }
}`

func writeStatic(g *generator) error {
	page := g.First("index.html", "public/index.html")
	if !g.needsCommand() {
		return errs.Invalidf("there is %s and a Procfile, but nothing that says what its commands need: add a Dockerfile", page)
	}

	g.explain("static files", "there is %s", page)
	g.serveFiles("", path.Dir(page), false)

	return nil
}

// serveFiles writes the stage that serves a folder. from is a flag of COPY, or "".
func (g *generator) serveFiles(from, dir string, singlePage bool) {
	fallback := "=404"
	if singlePage {
		fallback = "/index.html"
	}
	if from != "" {
		from += " "
	}

	g.line("FROM nginx:stable")
	g.line("COPY <<'END' /etc/nginx/nginx.conf\n"+nginxConfig+"\nEND", fallback)
	g.line("COPY %s--chown=nginx:nginx %s /site/", from, dir)
	g.line("USER nginx")
	g.line("EXPOSE 8080")
	g.line("ENTRYPOINT []")
	g.line("CMD %s", list("nginx", "-e", "stderr", "-g", "daemon off;"))
}
