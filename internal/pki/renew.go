package pki

import (
	"bytes"
	"context"
	"crypto/x509"
	"log/slog"
	"math/rand/v2"
	"time"

	"github.com/moby/moby/api/types/swarm"
)

// Renewer renews the certificate of an identity in time, and when its role or its issuer should
// change.
type Renewer struct {
	Identity *Identity
	// Request requests a certificate from a manager.
	Request func(ctx context.Context, csr []byte) (cert []byte, err error)
	// Wanted receives what the certificate should be.
	Wanted <-chan Wanted
	Log    *slog.Logger
}

// Wanted describes the certificate that a node should have.
type Wanted struct {
	Role swarm.NodeRole
	// Issuer is the public key (DER) of the root that should have signed it. Nil accepts any.
	Issuer []byte
	// Spread is the time over which the nodes of the swarm distribute renewals during a rotation.
	Spread time.Duration
}

// retryMin and retryMax limit the delay after a failed renewal.
const (
	retryMin = 5 * time.Second
	retryMax = time.Minute // a rotation of the root waits for the last node
)

// RenewAt returns a time between 50 and 80 % of a certificate's validity, not counting the hour
// before it was issued. frac must be in [0,1).
func RenewAt(cert *x509.Certificate, frac float64) time.Time {
	start := cert.NotBefore.Add(backdate)
	span := cert.NotAfter.Sub(start)
	at := start.Add(time.Duration(float64(span) * (0.5 + 0.3*frac)))
	if at.After(cert.NotAfter) { // valid for less than the hour before it was issued
		return cert.NotAfter
	}
	return at
}

// Run renews the certificate until ctx ends.
func (r *Renewer) Run(ctx context.Context) error {
	changed := r.Identity.Changed()
	at, wait := RenewAt(r.Identity.Leaf(), rand.Float64()), retryMin
	for {
		timer := time.NewTimer(time.Until(at))
		select {
		case <-ctx.Done():
			timer.Stop()
			return nil
		case <-changed: // the certificate was replaced, so compute the time again
			timer.Stop()
			changed = r.Identity.Changed()
			at, wait = RenewAt(r.Identity.Leaf(), rand.Float64()), retryMin
			continue
		case w := <-r.Wanted:
			timer.Stop()
			// Another role is requested at once. Another issuer only moves the renewal to a random time within Spread, so
			// that the nodes do not all ask together.
			if w.Role == r.Identity.Peer().Role {
				if w.Issuer != nil && !bytes.Equal(w.Issuer, r.Identity.Issuer().RawSubjectPublicKeyInfo) {
					if turn := time.Now().Add(rand.N(w.Spread + 1)); turn.Before(at) {
						at = turn
					}
				}
				continue
			}
		case <-timer.C:
		}
		switch err := r.renew(ctx); {
		case ctx.Err() != nil:
			return nil
		case err != nil:
			r.Log.Warn("cannot renew the certificate, will retry", "err", err)
			at = time.Now().Add(wait + rand.N(wait/2))
			wait = min(2*wait, retryMax)
		default:
			changed = r.Identity.Changed()
			at, wait = RenewAt(r.Identity.Leaf(), rand.Float64()), retryMin
		}
	}
}

func (r *Renewer) renew(ctx context.Context) error {
	csr, key, err := NewRequest()
	if err != nil {
		return err
	}
	cert, err := r.Request(ctx, csr)
	if err != nil {
		return err
	}
	if err := r.Identity.Replace(cert, key); err != nil {
		return err
	}
	r.Log.Info("certificate renewed", "role", r.Identity.Peer().Role, "until", r.Identity.Leaf().NotAfter)
	return nil
}
