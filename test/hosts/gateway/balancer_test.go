//go:build root

package gateway

import (
	"crypto/tls"
	"net/http"
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/webclient"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// balancerConfig has HAProxy act as a proxy that has ended TLS on port 80, and pass TLS on with both versions of the
// PROXY protocol. Its health checks are handshakes without SNI.
const balancerConfig = `global
	maxconn 100
defaults
	timeout connect 5s
	timeout client 30s
	timeout server 30s
	default-server check inter 200ms fall 1 rise 1 verify none
listen headers
	mode http
	bind :80
	option forwardfor
	http-request set-header X-Forwarded-Proto https
	server gateway GATEWAY:80
listen version2
	bind :443
	server gateway GATEWAY:443 send-proxy-v2 check-ssl
listen version1
	bind :444
	server gateway GATEWAY:443 send-proxy check-ssl
`

// TestGatewayBehindHAProxy finds the client behind a load balancer, by X-Forwarded-For and by the PROXY protocol.
func TestGatewayBehindHAProxy(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "manager1", "balancer")
	f.Swarm([]string{"manager1"}, nil)
	f.Do("manager1", "gateway enable --no-acme --trusted-proxies "+f.IP("balancer"))
	f.Do("manager1", "service create -d --no-resolve-image --name shop --http-host shop.test --http-tls local --http-sources "+f.OwnAddr("balancer")+" skep/whoami")
	f.Load("haproxy", "balancer")
	f.Do("balancer", "run -d --pull never --network host --stop-signal KILL", "-e", "CONFIG="+strings.ReplaceAll(balancerConfig, "GATEWAY", f.IP("manager1")),
		"haproxy", "sh", "-c", `echo "$CONFIG" >/tmp/haproxy.cfg && exec haproxy -db -f /tmp/haproxy.cfg`)

	client := webclient.New(f.IP("balancer"), nil, false, false)
	client.Transport.(*http.Transport).TLSClientConfig = &tls.Config{InsecureSkipVerify: true}
	allAnswer := func(status int) {
		for _, url := range []string{"http://shop.test/", "https://shop.test/", "https://shop.test:444/"} {
			f.Eventually(url+" at the balancer", func() string {
				a, err := webclient.Request(client, http.MethodGet, url)
				if err != nil {
					return err.Error()
				}
				if a.StatusCode != status {
					return a.Status + ": " + a.Text
				}
				return ""
			})
		}
	}
	allAnswer(http.StatusOK)
	f.Do("manager1", "service update -d --no-resolve-image --http-sources "+f.IP("balancer")+" shop")
	allAnswer(http.StatusForbidden)
}
