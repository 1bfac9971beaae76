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
	"github.com/skep-dev/skep/internal/manager/store"
	"github.com/skep-dev/skep/internal/swarm/pki"
)

// certificate is the certificate of this manager for the API on the network.
type certificate struct {
	current atomic.Pointer[tls.Certificate]
	looked  time.Time
	of      string // what the current one was made of
	until   time.Time
}

// relook is how often the addresses of the host and the files of the operator are looked at.
const relook = time.Minute

// renew replaces the certificate if the root, the names of the host or the files have changed, or if it has been
// used for half of its validity.
func (c *certificate) renew(now *cluster.Cluster, names func() []string) error {
	at := time.Now()
	root, key, crossSigned := now.RootCA.Signing()
	settings := fmt.Sprint(now.Remote, string(root))
	if strings.HasPrefix(c.of, settings) && at.Sub(c.looked) < relook {
		return nil
	}
	if now.Remote.CertFile != "" {
		return c.load(now.Remote, settings, at)
	}
	all := slices.Concat(names(), now.Remote.Names)
	slices.Sort(all)
	all = slices.Compact(all)
	of := settings + strings.Join(all, " ")
	if of != c.of || at.After(c.until) {
		r, err := pki.ParseRoot(root, key)
		if err != nil {
			return err
		}
		if len(key) == 0 {
			return errNoCertificate
		}
		cert, err := r.ServerCertificate(all, crossSigned, at)
		if err != nil {
			return err
		}
		c.current.Store(cert)
		c.of, c.until = of, at.Add(pki.DefaultValidity/2)
	}
	c.looked = at
	return nil
}

// load reads the certificate from the files of the operator, again when they have changed.
func (c *certificate) load(r cluster.RemoteAPI, settings string, at time.Time) error {
	of := settings
	for _, name := range []string{r.CertFile, r.KeyFile} {
		info, err := os.Stat(name)
		if err != nil {
			return err
		}
		of += info.ModTime().String()
	}
	if of != c.of {
		cert, err := tls.LoadX509KeyPair(r.CertFile, r.KeyFile)
		if err != nil {
			return err
		}
		c.current.Store(&cert)
		c.of = of
	}
	c.looked = at
	return nil
}

// maxIssuers keeps the request for a client certificate below the 32 KB that Java accepts.
const maxIssuers = 400

// askForCertificates returns conf with a request for the client certificates of the grants. It names their issuers,
// because a browser would otherwise have its user choose among all certificates that it has.
func askForCertificates(conf *tls.Config, v store.View) *tls.Config {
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
			conf.ClientCAs.AddCert(&x509.Certificate{Raw: name, RawSubject: name})
		}
	}
	return conf
}
