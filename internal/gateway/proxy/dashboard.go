package proxy

import (
	"context"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"net/url"
)

// maxDashboardRequests bounds the open requests for the dashboard, each of which has a connection to a manager. Beyond
// it, a request ends the oldest one of the client that has the most.
const maxDashboardRequests = 256

// serveDashboard answers a request for the dashboard's name, which no router or middleware sees. The manager decides
// which paths it serves.
func (x *exchange) serveDashboard() {
	x.dashboard = true
	defer func() { x.RequestURI = x.URL.EscapedPath() }() // for the access log: the query of a webhook has its token
	const permanent, temporary, dialFailed = true, false, true
	switch {
	case !x.secure:
		x.redirect(x.url("https", x.g.ports.https), permanent)
	case x.Path == "/":
		x.redirect("/ui/", temporary)
	default:
		if err := x.forwardToManager(); err != nil {
			x.g.log.Debug("request for the dashboard failed", "err", err)
			failAndTell(x, x.statusOf(dialFailed), "no manager serves the dashboard: see `skep status` and `skep gateway status`")
		}
	}
}

// forwardToManager sends the request through a connection of its own, which the manager takes for one from the client.
func (x *exchange) forwardToManager() error {
	ctx, cancel := context.WithCancel(x.Context())
	defer cancel()
	const known = false                                      // no client takes precedence, so Acquire can always replace a request
	source, _ := x.Client.Prefix(min(x.Client.BitLen(), 64)) // a client can choose any address of its IPv6 subnet
	release, _ := x.g.dashboardRequests.Acquire(source.String(), known, cancel)
	defer release()
	client := netip.AddrPortFrom(x.Client, 0) // a proxy does not name the port
	if peer, err := netip.ParseAddrPort(x.RemoteAddr); err == nil && x.Client == x.Peer {
		client = netip.AddrPortFrom(x.Client, peer.Port())
	}
	conn, err := x.g.config.DialDashboard(ctx, client)
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, func() { conn.Close() })

	req := (&http.Request{
		Method: x.Method, Host: x.Host, Header: x.Header.Clone(),
		URL: &url.URL{Scheme: "http", Host: "manager", Path: x.URL.Path, RawPath: x.URL.RawPath, RawQuery: x.URL.RawQuery},
	}).WithContext(ctx)
	maps.DeleteFunc(req.Header, func(name string, _ []string) bool { return isForwarded(name) })
	req.Header["Cookie"] = x.cookies
	if x.body != nil {
		req.Body, req.ContentLength = x.body, x.ContentLength
	}
	if x.upgrade != "" {
		req.Header["Connection"], req.Header["Upgrade"] = []string{"Upgrade"}, []string{x.upgrade}
	}
	// With DisableKeepAlives the manager would close the connection while a body that it ignores is still being sent.
	transport := &http.Transport{DisableCompression: true, DialContext: func(context.Context, string, string) (net.Conn, error) { return conn, nil }}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode < http.StatusOK { // 101 Switching Protocols
		return x.tunnel(resp)
	}
	x.respond(resp)
	return nil
}
