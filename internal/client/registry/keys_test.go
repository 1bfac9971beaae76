package registry

import (
	"crypto/tls"
	"crypto/x509"
	"net"
	"strings"
	"testing"
)

// TestIssue checks that only clients with a node's key are accepted, at the requested names, and that a
// node cannot impersonate the registry.
func TestIssue(t *testing.T) {
	own, node, _, err := issue([]string{"localhost", "10.1.2.3"})
	if err != nil {
		t.Fatal(err)
	}
	_, stranger, _, err := issue([]string{"localhost"})
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		what, host     string
		server, client []byte
		err            string
	}{
		{"a node", "localhost", own, node, ""},
		{"by an address", "10.1.2.3", own, node, ""},
		{"by another name", "elsewhere", own, node, "valid for"},
		{"a node of another swarm", "localhost", own, stranger, "unknown authority"},
		{"a node as the registry", "localhost", node, node, "valid for"},
	} {
		if err := meet(t, c.host, c.server, c.client); c.err == "" && err != nil || c.err != "" && (err == nil || !strings.Contains(err.Error(), c.err)) {
			t.Errorf("%s: %v, want %q", c.what, err, c.err)
		}
	}
}

// meet runs a handshake. The client trusts the CA that came with its own key, as image.Store does.
func meet(t *testing.T, host string, server, client []byte) error {
	t.Helper()
	config := func(blocks []byte) *tls.Config {
		pair, err := tls.X509KeyPair(blocks, blocks)
		if err != nil {
			t.Fatal(err)
		}
		all := x509.NewCertPool()
		all.AppendCertsFromPEM(blocks)
		return &tls.Config{Certificates: []tls.Certificate{pair}, RootCAs: all, ClientCAs: all, ClientAuth: tls.RequireAndVerifyClientCert, ServerName: host}
	}
	here, there := net.Pipe()
	defer here.Close()
	answered := make(chan error, 1)
	go func() {
		defer there.Close()
		answered <- tls.Server(there, config(server)).Handshake()
	}()
	if err := tls.Client(here, config(client)).Handshake(); err != nil {
		return err
	}
	here.Close() // a client is refused after its own handshake
	return <-answered
}
