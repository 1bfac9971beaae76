package gateways

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"slices"
	"testing"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-dev/skep/internal/gatewayapi/certstatus"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
)

// onlyManager is the Raft group of a swarm with one manager.
type onlyManager struct {
	calls.Raft
	state *state
}

func (onlyManager) IsLeader() bool                     { return true }
func (onlyManager) VerifyLeader(context.Context) error { return nil }

func (m onlyManager) Propose(_ context.Context, changes ...store.Change) error {
	if len(changes) > 0 {
		m.state.apply(changes...)
	}
	return nil
}

func leaderOf(s *state) *API {
	raft := onlyManager{state: s}
	return New(calls.New(s.Store, raft, nil), raft)
}

// selfSigned returns a certificate of 90 days that expires after the given number of days, and its key.
func selfSigned(t *testing.T, days time.Duration, names ...string) string {
	public, key, _ := ed25519.GenerateKey(nil)
	end := time.Now().Add(days * 24 * time.Hour)
	template := &x509.Certificate{DNSNames: names, NotBefore: end.Add(-90 * 24 * time.Hour), NotAfter: end}
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, key)
	if err != nil {
		t.Fatal(err)
	}
	private, _ := x509.MarshalPKCS8PrivateKey(key)
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})) + string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private}))
}

func TestImportKeepsTheLaterCertificate(t *testing.T) {
	s := newState(t)
	a := leaderOf(s)
	got, err := a.ImportCertificates(t.Context(), skepapi.CertificateImport{Certificates: []string{
		selfSigned(t, 80, "A.test", "*.a.test"), selfSigned(t, 40, "a.test", "b.test"), selfSigned(t, -1, "expired.test"),
	}})
	if err != nil || !slices.Equal(got.Names, []string{"a.test", "*.a.test", "b.test"}) || len(got.Skipped) != 2 {
		t.Fatalf("the import returns %+v, %v", got, err)
	}
	if leaf := storedLeaf(s.View(), certstatus.CertificateKey(certstatus.Imported, "a.test")); !slices.Contains(leaf.DNSNames, "*.a.test") {
		t.Errorf("a.test has the certificate for %q", leaf.DNSNames)
	}
	for _, bad := range []string{"garbage", selfSigned(t, 80), selfSigned(t, 80, "../x")} {
		_, err := a.ImportCertificates(t.Context(), skepapi.CertificateImport{Certificates: []string{selfSigned(t, 80, "c.test"), bad}})
		if n := len(store.GatewayFiles.List(s.View())); !errdefs.IsInvalidArgument(err) || n != 3 {
			t.Errorf("after a bad certificate there are %d files, and the error is %v", n, err)
		}
	}
}
