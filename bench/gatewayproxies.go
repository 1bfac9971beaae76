package main

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/gateway/proxy"
	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/specs/route"
)

const (
	backendPort = 8000
	gatewayPort = 8010
	bodySize    = 1000
	// serveGatewayCommand is the argument with which the bench runs itself as the gateway.
	serveGatewayCommand = "serve-gateway"
)

const nginxPreamble = `daemon off; master_process off; pid nginx.pid; events {}
http {
	access_log off; keepalive_requests 100000000;
	client_body_temp_path tmp; proxy_temp_path tmp; fastcgi_temp_path tmp; uwsgi_temp_path tmp; scgi_temp_path tmp;
`

// writeProxyFiles writes a certificate and the configurations of the backend, the peers and wrk.
func writeProxyFiles(dir string) error {
	certificate, err := selfSigned()
	if err != nil {
		return err
	}
	for name, text := range map[string]string{
		"site.pem": certificate,
		"backend.conf": nginxPreamble + `server { listen 127.0.0.1:8000; location /failing { return 500; }
	location / { return 200 "` + strings.Repeat("x", bodySize) + `"; } } }`,
		"nginx.conf": nginxPreamble + `upstream backend { server 127.0.0.1:8000; keepalive 64; keepalive_requests 100000000; }
	server {
		listen 127.0.0.1:8030; listen 127.0.0.1:8031 ssl; server_name localhost;
		ssl_certificate site.pem; ssl_certificate_key site.pem;
		location / {
			proxy_pass http://backend; proxy_http_version 1.1; proxy_set_header Connection ""; proxy_set_header Host $host;
			proxy_set_header X-Forwarded-For $remote_addr; proxy_set_header X-Forwarded-Proto $scheme;
		}
	}
}`,
		"haproxy.cfg": `global
	maxconn 1000
defaults
	mode http
	timeout connect 2s
	timeout client 30s
	timeout server 30s
frontend front
	bind 127.0.0.1:8020
	bind 127.0.0.1:8021 ssl crt site.pem
	option forwardfor
	http-request set-header X-Forwarded-Proto %[ssl_fc,iif(https,http)]
	use_backend back if { hdr(host),host_only -i localhost }
backend back
	http-reuse always
	server one 127.0.0.1:8000
`,
		"traefik.yml": `global: {checkNewVersion: false, sendAnonymousUsage: false}
entryPoints: {web: {address: "127.0.0.1:8040"}, websecure: {address: "127.0.0.1:8041"}}
providers: {file: {filename: routes.yml}}
`,
		"routes.yml": `http:
  routers:
    plain: {rule: 'Host("localhost")', entryPoints: [web], service: back}
    secure: {rule: 'Host("localhost")', entryPoints: [websecure], service: back, tls: {}}
  services: {back: {loadBalancer: {servers: [{url: "http://127.0.0.1:8000"}]}}}
tls: {certificates: [{certFile: site.pem, keyFile: site.pem}]}
`,
		// wrk offers one key exchange, so that all proxies compute the same.
		"openssl.cnf": "openssl_conf = main\n[main]\nssl_conf = ssl\n[ssl]\nsystem_default = client\n[client]\nGroups = X25519\n",
		"report.lua": `function done(s, latency)
	local e = s.errors
	print("report:", s.requests, s.bytes, s.duration, e.connect + e.status + e.timeout, latency:percentile(50), latency:percentile(99))
end
`,
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			return err
		}
	}
	return nil
}

// selfSigned returns a certificate for localhost and its P-256 key.
func selfSigned() (string, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return "", err
	}
	template := &x509.Certificate{DNSNames: []string{"localhost"}, NotBefore: time.Now(), NotAfter: time.Now().Add(time.Hour)}
	certificate, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return "", err
	}
	private, err := x509.MarshalPKCS8PrivateKey(key)
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate})) +
		string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private})), err
}

// serveGateway runs the gateway's proxy with one service, and the certificate in the working directory.
func serveGateway() error {
	certificate, err := tls.LoadX509KeyPair("site.pem", "site.pem")
	if err != nil {
		return err
	}
	fixed := fixedFeed{&certificate}
	return proxy.New(proxy.Config{
		Source: fixed, Certificates: fixed, Routing: route.Defaults(),
		HTTP: fmt.Sprint("127.0.0.1:", gatewayPort), HTTPS: fmt.Sprint("127.0.0.1:", gatewayPort+1),
	}).Run(context.Background())
}

// fixedFeed stands in for the daemon and for the management of certificates.
type fixedFeed struct{ certificate *tls.Certificate }

func (fixedFeed) Watch(ctx context.Context, apply func(feed.Update)) error {
	config := route.Parse("back", map[string]string{ // the routers of routes.yml
		"traefik.enable":                          "true",
		"traefik.http.routers.plain.rule":         "Host(`localhost`)",
		"traefik.http.routers.plain.entrypoints":  "web",
		"traefik.http.routers.secure.rule":        "Host(`localhost`)",
		"traefik.http.routers.secure.entrypoints": "websecure",
		"traefik.http.routers.secure.tls":         "true",
	})
	routes := route.Compile(route.Defaults(), []route.Source{{ID: "back", Config: config, Port: backendPort}})

	apply(feed.Update{Version: 1, Complete: true, Services: []feed.Service{{
		ID: "back", Name: "back", Compiled: routes["back"].Encode(),
		Backends: []feed.Backend{{Task: "one", Addr: netip.MustParseAddr("127.0.0.1")}},
	}}})
	<-ctx.Done()
	return ctx.Err()
}

func (fixedFeed) Checked(context.Context, feed.SiteAnswer) error          { return nil }
func (fixedFeed) Keep(context.Context, []feed.KeptRequest) error          { return nil }
func (fixedFeed) Applied(context.Context, uint64, []string) error         { return nil }
func (fixedFeed) Report(context.Context, []feed.Load) error               { return nil }
func (fixedFeed) Manage(map[string]string)                                {}
func (fixedFeed) SetOwn([]feed.Certificate)                               {}
func (fixedFeed) StorageChanged(uint64)                                   {}
func (fixedFeed) HandleChallenge(http.ResponseWriter, *http.Request) bool { return false }

func (f fixedFeed) GetCertificate(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	return f.certificate, nil
}
