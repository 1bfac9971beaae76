package remote

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/asn1"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/pki"
)

// certificate is the certificate of this manager for the API on the network.
type certificate struct {
	current   atomic.Pointer[tls.Certificate]
	lastCheck time.Time // of the names and the files
	inputs    string    // the settings, root, names or file times that current was made from
	renewAt   time.Time // half of the validity; not used for the files of the operator
}

// recheckInterval is how often the addresses of the host and the files of the operator are checked for changes.
const recheckInterval = time.Minute

// renew replaces the certificate if the root, the names of the host or the files have changed, or if it has been
// used for half of its validity.
func (c *certificate) renew(swarm *cluster.Cluster, names func() []string) error {
	now := time.Now()
	root, key, crossSigned := swarm.RootCA.Signing()
	settings := fmt.Sprint(swarm.Remote, string(root))
	// A change of the settings or the root takes effect at once. Names and files are checked every recheckInterval.
	if strings.HasPrefix(c.inputs, settings) && now.Sub(c.lastCheck) < recheckInterval {
		return nil
	}
	if swarm.Remote.CertFile != "" {
		return c.load(swarm.Remote, settings, now)
	}
	all := slices.Concat(names(), swarm.Remote.Names)
	slices.Sort(all)
	all = slices.Compact(all)
	inputs := settings + strings.Join(all, " ")
	if inputs != c.inputs || now.After(c.renewAt) {
		r, err := pki.ParseRoot(root, key)
		if err != nil {
			return err
		}
		if len(key) == 0 {
			return errNoCertificate
		}
		cert, err := r.ServerCertificate(all, crossSigned, now)
		if err != nil {
			return err
		}
		c.current.Store(cert)
		c.inputs, c.renewAt = inputs, now.Add(pki.DefaultValidity/2)
	}
	c.lastCheck = now
	return nil
}

// load reads the certificate from the files of the operator, again when they have changed.
func (c *certificate) load(r cluster.RemoteAPI, settings string, now time.Time) error {
	inputs := settings
	for _, name := range []string{r.CertFile, r.KeyFile} {
		info, err := os.Stat(name)
		if err != nil {
			return err
		}
		inputs += info.ModTime().String()
	}
	if inputs != c.inputs {
		cert, err := tls.LoadX509KeyPair(r.CertFile, r.KeyFile)
		if err != nil {
			return err
		}
		c.current.Store(&cert)
		c.inputs = inputs
	}
	c.lastCheck = now
	return nil
}

// browserCertificate is the certificate that the gateway has for the name of the dashboard.
type browserCertificate struct {
	current atomic.Pointer[namedCertificate]
	index   uint64 // of the state that current is from
}

type namedCertificate struct {
	name string
	cert *tls.Certificate // nil until it is issued
}

func (b *browserCertificate) update(v store.View, lookUp func(store.View, time.Time) (string, *tls.Certificate)) {
	if lookUp != nil && v.Index() != b.index {
		name, cert := lookUp(v, time.Now())
		b.current.Store(&namedCertificate{name, cert})
		b.index = v.Index()
	}
}

// find returns the certificate if a client asks for its name, and otherwise nil.
func (b *browserCertificate) find(hello *tls.ClientHelloInfo) *tls.Certificate {
	if c := b.current.Load(); c != nil && strings.EqualFold(hello.ServerName, c.name) {
		return c.cert
	}
	return nil
}

// maxIssuers keeps the request for a client certificate below the 32 KB that Java accepts.
const maxIssuers = 400

// askForCertificates returns conf with a request for the client certificates of the grants. It names their issuers,
// because a browser would otherwise have its user choose among all certificates that it has.
func askForCertificates(conf *tls.Config, v store.View) *tls.Config {
	// Grants of OpenID groups and grants without a role cannot use the API with a certificate.
	all := slices.DeleteFunc(slices.Clone(store.Grants.List(v)), func(g *cluster.Grant) bool { return g.Group != "" || g.Role == cluster.RoleNone })
	if len(all) == 0 {
		return conf
	}
	conf = conf.Clone()
	conf.ClientAuth = tls.RequestClientCert // byCertificate checks it
	if len(all) <= maxIssuers {
		conf.ClientCAs = x509.NewCertPool()
		for _, g := range all {
			name, _ := asn1.Marshal(pki.ClientName(g.ID).ToRDNSequence()) // it has only strings
			// The handshake sends only the subjects of the pool, so a certificate with nothing but a name suffices.
			conf.ClientCAs.AddCert(&x509.Certificate{Raw: name, RawSubject: name})
		}
	}
	return conf
}
