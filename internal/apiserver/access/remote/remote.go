// Package remote serves the API of a manager on the network, to clients that have a token or a certificate,
// and to browsers that have signed in. The settings and the clients are in the state of the swarm, so a change
// takes effect on all managers at once.
package remote

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/skep-dev/skep/internal/apiserver/access"
	"github.com/skep-dev/skep/internal/apiserver/access/listeners"
	"github.com/skep-dev/skep/internal/apiserver/access/openid"
	"github.com/skep-dev/skep/internal/limit/wakeup"
	"github.com/skep-dev/skep/internal/manager/grants"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
)

// Server opens the port and authenticates requests.
type Server struct {
	// State returns the state of the swarm, or an error if this node is not a manager.
	State func() (*store.Store, error)
	// Accounts returns the calls that store codes and sign-outs. Its errors are those of State.
	Accounts func() (*grants.API, error)
	Group    *listeners.Group
	// Listen opens the port. If it is nil, net.Listen is used.
	Listen func(network, addr string) (net.Listener, error)
	// Names returns the names and addresses of this host.
	Names func() []string
	// DashboardCertificate returns the gateway's name for the dashboard and its certificate. It may be nil.
	DashboardCertificate func(v store.View, now time.Time) (string, *tls.Certificate)
	// Audit records attempts to sign in.
	Audit func(skepapi.Audited)
	Log   *slog.Logger

	attempts  attempts
	providers openid.Cache

	certificate certificate
	forBrowsers browserCertificate
	trust       trust
	port        uint16
	member      *listeners.Member // nil while the port is closed
	lastErr     string            // the last error, which is logged once

	gateways atomic.Pointer[gatewayPort] // nil unless the gateways serve the dashboard
}

// checkInterval is the interval at which a node checks whether it has become a manager, and whether a client's time is
// over.
const checkInterval = time.Second

// Run opens and closes the port, and closes the connections of clients whose rights have ended or changed, until
// ctx ends.
func (s *Server) Run(ctx context.Context) error {
	defer s.close()
	for ctx.Err() == nil {
		st, err := s.State()
		if err != nil {
			s.close()
			select {
			case <-wakeup.After(checkInterval):
			case <-ctx.Done():
			}
			continue
		}
		changed, stop := st.Watch(store.KindCluster, store.KindGrant, store.KindAccount)
		for sameStore := true; sameStore && ctx.Err() == nil; {
			s.apply(st.View())
			select {
			case <-changed:
			case <-wakeup.After(checkInterval):
				current, err := s.State()
				sameStore = err == nil && current == st
			case <-ctx.Done():
			}
		}
		stop()
	}
	return nil
}

func (s *Server) close() {
	s.serveGateways(false)
	if s.member != nil {
		s.member.Close()
		s.member, s.port = nil, 0
	}
}

// apply makes the port and its connections match a state.
func (s *Server) apply(v store.View) {
	c := v.Cluster()
	if c == nil || c.Remote.Port != s.port {
		s.close()
	}
	if c == nil || c.Remote.Port == 0 {
		return
	}
	s.forBrowsers.update(v, s.DashboardCertificate)
	err := s.certificate.renew(c, s.Names)
	if err == nil && s.member == nil {
		err = s.open(c.Remote.Port)
	}
	if err == nil {
		s.lastErr = ""
	} else if err.Error() != s.lastErr {
		s.lastErr = err.Error()
		s.Log.Error("the API is not served on the network, will retry", "port", c.Remote.Port, "err", err)
	}
	if s.member == nil {
		return
	}
	s.serveGateways(store.GatewaySettings(v).DashboardPublic)
	open := s.member.Open()
	if p := s.gateways.Load(); p != nil {
		open = append(open, p.member.Open()...)
	}
	for _, conn := range open {
		if user, ok := conn.User().(*client); ok && !user.valid(v, time.Now()) {
			conn.Close()
		}
	}
}

func (s *Server) open(port uint16) error {
	listen := s.Listen
	if listen == nil {
		listen = net.Listen
	}
	l, err := listen("tcp", ":"+strconv.Itoa(int(port)))
	if err != nil {
		return err
	}
	conf := &tls.Config{
		MinVersion: tls.VersionTLS12, NextProtos: []string{"http/1.1"},
		GetCertificate: func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
			return cmp.Or(s.forBrowsers.find(hello), s.certificate.current.Load()), nil
		},
	}
	conf.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) {
		st, err := s.State()
		if err != nil {
			return nil, err
		}
		return askForCertificates(conf, st.View()), nil
	}
	s.port = port
	s.member = s.Group.Add(l, access.Peer{Remote: true}, func(c net.Conn) net.Conn { return tls.Server(c, conf) })
	s.Log.Info("API is served on the network", "addr", l.Addr())
	return nil
}

// Names returns the names and addresses by which clients may reach this host.
func Names(hostname string) []string {
	names := []string{"localhost", "127.0.0.1", "::1"}
	if hostname != "" {
		names = append(names, hostname)
	}
	addrs, _ := net.InterfaceAddrs()
	for _, a := range addrs {
		if n, ok := a.(*net.IPNet); ok && n.IP.IsGlobalUnicast() {
			names = append(names, n.IP.String())
		}
	}
	return names
}

var errNoCertificate = errors.New("the swarm's root key is an external CA's: name the files of a certificate with 'skep access enable --tls-cert'")
