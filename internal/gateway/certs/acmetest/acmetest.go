// Package acmetest runs Pebble, an ACME certificate authority for tests, in the process of a test.
package acmetest

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/letsencrypt/pebble/v2/ca"
	"github.com/letsencrypt/pebble/v2/db"
	"github.com/letsencrypt/pebble/v2/va"
	"github.com/letsencrypt/pebble/v2/wfe"
	"github.com/miekg/dns"
)

// Config configures a Server.
type Config struct {
	// Listener accepts the ACME requests. Its address must be a specific IP address, because clients get it in
	// the URL of the directory. The server closes it.
	Listener net.Listener
	// HTTPPort is the port at which HTTP-01 challenges are validated. The connections come from the network
	// namespace of the process.
	HTTPPort int
	// Validity is the lifetime of certificates in whole seconds. If it is zero, Pebble's default is used.
	Validity time.Duration
	// Resolve returns the IPv4 address of a host name, or the zero Addr if it has none. It is called concurrently,
	// once for each of the three requests of a validation. No other resolver is used.
	Resolve func(name string) netip.Addr
	// NameServer is the address of a server that has the TXT records for DNS challenges.
	NameServer string
	// Profiles are lifetimes by the name of their profile. If there are any, orders must name one.
	Profiles map[string]time.Duration
	// ExternalAccounts are keys in base64url by their ids. If there are any, an account needs one.
	ExternalAccounts map[string]string
	// NewOrder answers the requests for a new order in place of Pebble, unless it is nil.
	NewOrder func(http.ResponseWriter)
	// Log receives Pebble's log. If it is nil, the log is discarded.
	Log io.Writer
}

// Server is a running certificate authority.
type Server struct {
	// Directory is the URL of the ACME directory.
	Directory string
	// Roots and RootsPEM verify the TLS certificate of Directory.
	Roots    *x509.CertPool
	RootsPEM []byte
	// Issued and IssuedPEM verify the certificates that the server issues.
	Issued    *x509.CertPool
	IssuedPEM []byte

	server           *http.Server
	store            *db.MemoryStore
	orders, accounts atomic.Int64
}

// Start starts a server that stops at the end of the test. It sets environment variables of the process, which
// are the only way to turn off Pebble's random delays and errors.
func Start(t testing.TB, cfg Config) *Server {
	t.Helper()
	for name, value := range map[string]string{"PEBBLE_VA_NOSLEEP": "1", "PEBBLE_WFE_NONCEREJECT": "0", "PEBBLE_AUTHZREUSE": "0"} {
		if err := os.Setenv(name, value); err != nil {
			t.Fatal(err)
		}
	}
	if cfg.Log == nil {
		cfg.Log = io.Discard
	}
	logger := log.New(cfg.Log, "pebble: ", log.Lmicroseconds)
	s := &Server{Directory: "https://" + cfg.Listener.Addr().String() + wfe.DirectoryPath, store: db.NewMemoryStore()}
	profiles := map[string]ca.Profile{"default": {ValidityPeriod: uint64(cfg.Validity / time.Second)}}
	for name, validity := range cfg.Profiles {
		profiles[name] = ca.Profile{ValidityPeriod: uint64(validity / time.Second)}
	}
	for id, key := range cfg.ExternalAccounts {
		if err := s.store.AddExternalAccountKeyByID(id, key); err != nil {
			t.Fatal(err)
		}
	}
	authority := ca.New(logger, s.store, "", "ecdsa", 0, 1, profiles)              // no OCSP, no alternate roots, one intermediate
	validator := va.New(logger, cfg.HTTPPort, 0, false, startDNS(t, cfg), s.store) // no port for TLS-ALPN, not strict
	// Not strict, and no Retry-After for authorizations and orders.
	front := wfe.New(logger, s.store, validator, authority, []string{"acme.test"}, false, len(cfg.ExternalAccounts) > 0, 0, 0)

	cert := selfSigned(t, cfg.Listener.Addr().(*net.TCPAddr).IP)
	s.Roots, s.RootsPEM = trust(cert.Certificate[0])
	s.Issued, s.IssuedPEM = trust(authority.GetRootCert(0).DER)
	s.server = &http.Server{
		Handler:           s.count(front.Handler(), cfg.NewOrder),
		TLSConfig:         &tls.Config{Certificates: []tls.Certificate{cert}},
		ErrorLog:          logger,
		ReadHeaderTimeout: time.Minute,
	}
	go func() { _ = s.server.ServeTLS(cfg.Listener, "", "") }()
	t.Cleanup(s.Close)
	return s
}

// Close closes the listener and its connections.
func (s *Server) Close() { s.server.Close() }

// Orders returns the number of requests for a new order.
func (s *Server) Orders() int { return int(s.orders.Load()) }

// Accounts returns the number of requests for a new account.
func (s *Server) Accounts() int { return int(s.accounts.Load()) }

// RequestRenewal makes the renewal information of a certificate (RFC 9773) ask for its immediate renewal.
func (s *Server) RequestRenewal(cert *x509.Certificate) error {
	ago := func(d time.Duration) string { return time.Now().Add(-d).Format(time.RFC3339) }
	response := fmt.Sprintf(`{"suggestedWindow":{"start":%q,"end":%q}}`, ago(time.Hour), ago(time.Minute))
	return s.store.SetARIResponse(cert.SerialNumber, response)
}

// Contacts returns the contacts of the account with a URL.
func (s *Server) Contacts(url string) []string { return s.store.GetAccountByID(path.Base(url)).Contact }

// Replaces reports whether the order of a certificate has named an earlier one.
func (s *Server) Replaces(cert *x509.Certificate) bool {
	order, err := s.store.GetOrderByIssuedSerial(hex.EncodeToString(cert.SerialNumber.Bytes()))
	return err == nil && order.Replaces != ""
}

// count counts the requests for new orders and accounts, by Pebble's paths for them. newOrder is Config.NewOrder.
func (s *Server) count(next http.Handler, newOrder func(http.ResponseWriter)) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/order-plz":
			if s.orders.Add(1); newOrder != nil {
				newOrder(w)
				return
			}
		case "/sign-me-up":
			s.accounts.Add(1)
		}
		next.ServeHTTP(w, r)
	})
}

// startDNS serves cfg.Resolve and cfg.NameServer over TCP on loopback and returns the address.
func startDNS(t testing.TB, cfg Config) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := &dns.Server{Listener: listener, Handler: dns.HandlerFunc(func(w dns.ResponseWriter, query *dns.Msg) {
		reply := new(dns.Msg).SetReply(query)
		for _, q := range query.Question {
			if q.Qtype == dns.TypeTXT && cfg.NameServer != "" {
				reply.Answer = lookup(cfg.NameServer, q.Name, q.Qtype)
			}
			if q.Qtype != dns.TypeA {
				continue
			}
			if addr := cfg.Resolve(strings.TrimSuffix(q.Name, ".")); addr.Is4() {
				header := dns.RR_Header{Name: q.Name, Rrtype: dns.TypeA, Class: dns.ClassINET}
				reply.Answer = append(reply.Answer, &dns.A{Hdr: header, A: addr.AsSlice()})
			}
		}
		_ = w.WriteMsg(reply)
	})}
	go func() { _ = server.ActivateAndServe() }()
	t.Cleanup(func() { listener.Close() })
	return listener.Addr().String()
}

func selfSigned(t testing.TB, ip net.IP) tls.Certificate {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{
		IPAddresses: []net.IP{ip},
		NotBefore:   time.Now().Add(-time.Hour),
		NotAfter:    time.Now().Add(24 * time.Hour),
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}
}

func trust(der []byte) (*x509.CertPool, []byte) {
	pool, data := x509.NewCertPool(), pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	pool.AppendCertsFromPEM(data)
	return pool, data
}
