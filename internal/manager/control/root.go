package control

import (
	"bytes"
	"context"
	"reflect"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/pki"
)

// minRootLife is the shortest remaining validity of a root CA from a user.
const minRootLife = 365 * 24 * time.Hour

// nextRoot returns the root CA for new settings: the current one, or the current one with the next
// root of a rotation. If the settings name the current root, a running rotation ends.
func (a *Swarm) nextRoot(ctx context.Context, want swarm.CAConfig) (*cluster.RootCA, error) {
	v := a.store.View()
	c := v.Cluster()
	ca := c.RootCA
	if want.SigningCAKey != "" && want.SigningCACert == "" {
		return nil, invalid("if a signing CA key is provided, the signing CA cert must also be provided")
	}
	if want.SigningCACert == "" && want.ForceRotate == c.Spec.CAConfig.ForceRotate {
		if cert, key, _ := ca.Signing(); len(key) == 0 && !reflect.DeepEqual(want.ExternalCAs, c.Spec.CAConfig.ExternalCAs) {
			return &ca, a.checkExternalReachable(ctx, want, cert, "current")
		}
		return &ca, nil
	}
	if err := store.RequireFormat(v, cluster.PreviousFormat, "rotating the root CA"); err != nil {
		return nil, err
	}
	root, err := a.wantedRoot(ctx, want)
	if err != nil {
		return nil, err
	}
	cert := root.CertPEM()
	key, err := root.KeyPEM()
	if err != nil {
		return nil, err
	}
	switch {
	case bytes.Equal(cert, ca.Cert):
		ca.Key, ca.Next = key, nil
		return &ca, nil
	case bytes.Equal(pki.PublicKey(cert), pki.PublicKey(ca.Cert)):
		return nil, invalid("Cannot update to a cert with an identical key")
	case ca.Next != nil && bytes.Equal(cert, ca.Next.Cert):
		ca.Next = &cluster.NextRoot{Cert: cert, Key: key, CrossSigned: ca.Next.CrossSigned}
		return &ca, nil
	}
	crossSigned, err := a.crossSign(ctx, want, &ca, root)
	if err != nil {
		return nil, err
	}
	ca.Next = &cluster.NextRoot{Cert: cert, Key: key, CrossSigned: pki.AddCrossSigned(crossSigned, ca.CrossSigned)}
	return &ca, nil
}

// crossSign returns the next root signed by the current one.
func (a *Swarm) crossSign(ctx context.Context, want swarm.CAConfig, ca *cluster.RootCA, next *pki.Root) ([]byte, error) {
	old, err := pki.ParseRoot(ca.Cert, ca.Key)
	if err != nil {
		return nil, err
	}
	if len(ca.Key) > 0 {
		return old.CrossSign(next)
	}
	crossSigned, err := pki.First(pki.Externals(want.ExternalCAs, old, a.Identity), func(e *pki.External) ([]byte, error) { return e.CrossSign(ctx, next) })
	if err != nil {
		return nil, invalid("unable to generate a cross-signed certificate for root rotation: %v", err)
	}
	return crossSigned, nil
}

// wantedRoot returns the root from the settings, or a new one.
func (a *Swarm) wantedRoot(ctx context.Context, want swarm.CAConfig) (*pki.Root, error) {
	now := time.Now()
	if want.SigningCACert == "" {
		return pki.NewRoot(now)
	}
	root, err := pki.ParseRoot([]byte(want.SigningCACert), []byte(want.SigningCAKey))
	if err != nil {
		return nil, invalid("%v", err)
	}
	if root.Certificate().NotAfter.Before(now.Add(minRootLife)) {
		return nil, invalid("CA certificate expires too soon")
	}
	if want.SigningCAKey == "" {
		return root, a.checkExternalReachable(ctx, want, root.CertPEM(), "desired")
	}
	return root, nil
}

// checkExternalReachable returns an error if no external CA signs for a root without a key. which names the root in
// the error: "current" or "desired".
func (a *Swarm) checkExternalReachable(ctx context.Context, want swarm.CAConfig, cert []byte, which string) error {
	root, err := pki.ParseRoot(cert, nil)
	if err != nil {
		return err
	}
	if _, err := pki.First(pki.Externals(want.ExternalCAs, root, a.Identity), func(e *pki.External) ([]byte, error) { return nil, e.Check(ctx) }); err != nil {
		return invalid("there must be at least one valid, reachable external CA corresponding to the %s CA certificate: %v", which, err)
	}
	return nil
}

// withDefaultRoot sets the root of external CAs that do not name one. The current root may be replaced
// later.
func withDefaultRoot(root []byte, cas []*swarm.ExternalCA) (out []*swarm.ExternalCA) {
	for _, ca := range cas {
		withRoot := *ca
		if withRoot.CACert == "" {
			withRoot.CACert = string(root)
		}
		out = append(out, &withRoot)
	}
	return out
}

// maxExternal limits the number of external CAs.
const maxExternal = 16

func checkExternal(cas []*swarm.ExternalCA) error {
	if len(cas) > maxExternal {
		return invalid("%d external CAs are more than %d", len(cas), maxExternal)
	}
	for _, ca := range cas {
		if ca == nil || ca.Protocol != swarm.ExternalCAProtocolCFSSL {
			return invalid("the protocol of an external CA must be %q", swarm.ExternalCAProtocolCFSSL)
		}
		if len(ca.Options) > 0 {
			return invalid("external CA %q: it takes no options", ca.URL)
		}
		if err := pki.CheckURL(ca.URL); err != nil {
			return invalid("%v", err)
		}
		if ca.CACert == "" {
			continue
		}
		if _, err := pki.ParseRoot([]byte(ca.CACert), nil); err != nil {
			return invalid("external CA %s: %v", ca.URL, err)
		}
	}
	return nil
}
