package localca

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/gatewayapi/certstatus"
	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// world is a store with a gateway, and its planner.
type world struct {
	t     *testing.T
	store *store.Store
	now   time.Time
	planner
}

func newWorld(t *testing.T) *world {
	w := &world{t: t, store: store.New(), now: time.Now()}
	w.write(store.PutCluster(&cluster.Cluster{ID: "c", Spec: &swarm.Spec{}, Format: store.Format}))
	w.service(cluster.GatewayService, map[string]string{labels.Gateway: "true"})
	return w
}

func (w *world) write(changes ...store.Change) {
	w.t.Helper()
	if err := w.store.Apply(w.store.View().Index()+1, store.Entry{At: w.now, Changes: changes}); err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) service(name string, all map[string]string) {
	spec := &swarm.ServiceSpec{Annotations: swarm.Annotations{Name: name, Labels: all}}
	w.write(store.Services.Create(&cluster.Service{ID: name, Spec: spec}))
}

func (w *world) local(host string) {
	w.service(host, map[string]string{labels.HTTPHost: host, labels.HTTPTLS: labels.TLSLocal})
}

func (w *world) put(key string, data []byte) { w.write(put(w.store.View(), key, data)) }

func (w *world) file(key string) []byte { return store.GatewayFiles.Get(w.store.View(), key).Data }

// settle applies plans until one is empty. It returns the keys that were written, and the last error.
func (w *world) settle() (keys []string, err error) {
	w.t.Helper()
	for range 10 {
		todo, err := w.plan(w.store.View(), w.now)
		if len(todo) == 0 {
			return keys, err
		}
		changes := slices.Concat(todo...)
		w.write(changes...)
		for _, c := range changes {
			keys = append(keys, c.ID)
		}
	}
	w.t.Fatal("the plans do not end")
	return nil, nil
}

func (w *world) wantWrites(when string, want ...string) {
	w.t.Helper()
	if got, err := w.settle(); err != nil || !slices.Equal(got, want) {
		w.t.Fatalf("%s: wrote %q, want %q: %v", when, got, want, err)
	}
}

// verify checks that a client that trusts the published root accepts the certificate of a name.
func (w *world) verify(name string) {
	w.t.Helper()
	var file certstatus.Certificate
	err := json.Unmarshal(w.file(fileOf(name)), &file)
	pair, pairErr := tls.X509KeyPair([]byte(file.PEM), []byte(file.PEM))
	if err := errors.Join(err, pairErr); err != nil {
		w.t.Fatal(err)
	}
	roots, public := x509.NewCertPool(), w.file(certstatus.RootKey)
	roots.AppendCertsFromPEM(public)
	_, err = pair.Leaf.Verify(x509.VerifyOptions{Roots: roots, DNSName: name, CurrentTime: w.now})
	if err != nil || pair.Leaf.IsCA || bytes.Contains(public, []byte("PRIVATE")) {
		w.t.Errorf("%s: error %v, is a CA: %t, the published root: %s", name, err, pair.Leaf.IsCA, public)
	}
}

func TestOnlyNamesThatRoutesAskForAreSigned(t *testing.T) {
	w := newWorld(t)
	own, err := newPair(nil, &x509.Certificate{DNSNames: []string{"*.Own.internal"}})
	if err != nil {
		t.Fatal(err)
	}
	secret := &cluster.Secret{ID: "own", Spec: &swarm.SecretSpec{Data: own}}
	secret.Spec.Name, secret.Spec.Labels = "own", map[string]string{labels.GatewayCert: "true"}
	w.write(store.Secrets.Create(secret))
	w.local("a.own.internal")
	w.service("public", map[string]string{labels.HTTPHost: "shop.example.com"})
	w.service("plain", map[string]string{labels.HTTPHost: "plain.internal", labels.HTTPTLS: labels.TLSOff})
	w.put(fileOf("bank.example.com"), nil)
	w.put(certstatus.Key("bank.example.com"), []byte(`{"Name":"bank.example.com","Source":"local"}`))
	w.wantWrites("while no name needs the CA")

	w.local("10.0.0.1")
	w.service("traefik", map[string]string{
		"traefik.http.routers.a.rule": "Host(`wiki`)", "traefik.http.routers.a.tls": "true",
		"traefik.http.routers.b.rule": "Host(`b.internal`)", "traefik.http.routers.b.tls.domains[0].main": "*.internal",
	})
	w.wantWrites("for the first names", certstatus.RootPrivateKey, certstatus.RootKey,
		fileOf("10.0.0.1"), fileOf("b.internal"), fileOf("wiki"))
	w.verify("10.0.0.1")
	w.verify("wiki")

	w.write(store.Secrets.Delete(store.Secrets.Get(w.store.View(), "own")))
	w.wantWrites("without the secret", fileOf("a.own.internal"))

	w.write(store.Services.Delete(w.store.View().Gateway()))
	w.local("late.internal")
	w.wantWrites("without a gateway")
}

func TestCertificatesAreReplacedWhenDueOrUnusable(t *testing.T) {
	w := newWorld(t)
	w.local("a")
	w.local("b")
	a, b := fileOf("a"), fileOf("b")
	w.wantWrites("at first", certstatus.RootPrivateKey, certstatus.RootKey, a, b)
	w.planner, w.now = planner{}, w.now.Add(59*24*time.Hour)
	w.wantWrites("with a new leader")
	w.now = w.now.Add(2 * 24 * time.Hour)
	w.wantWrites("after two thirds of the lifetime", a, b)
	w.now = w.now.Add(-24 * time.Hour)
	w.wantWrites("after a leader whose clock was ahead", a, b)

	endless := bytes.Replace(w.file(a), []byte(`"RenewAt":"2`), []byte(`"RenewAt":"9`), 1)
	for what, data := range map[string][]byte{"garbage": []byte("x"), "another name": w.file(b), "no renewal": endless} {
		w.put(a, data)
		w.wantWrites("after a file with "+what, a)
		w.verify("a")
	}

	w.put(certstatus.RootKey, []byte("x"))
	w.wantWrites("after the published root was overwritten", certstatus.RootKey)
	w.write(store.GatewayFiles.Delete(store.GatewayFiles.Get(w.store.View(), certstatus.RootPrivateKey)))
	w.wantWrites("with a new root", certstatus.RootPrivateKey, certstatus.RootKey, a, b)
	w.verify("b")
}

func TestDamagedRootIsReportedAndNotReplaced(t *testing.T) {
	notCA, err := newPair(nil, &x509.Certificate{})
	if err != nil {
		t.Fatal(err)
	}
	for want, data := range map[string][]byte{"--local-ca": []byte("x"), "does not verify": notCA} {
		w := newWorld(t)
		w.local("a")
		w.put(certstatus.RootPrivateKey, data)
		keys, err := w.settle()
		keys = slices.DeleteFunc(keys, func(key string) bool { return key == certstatus.RootKey })
		if !strings.Contains(fmt.Sprint(err), want) || len(keys) > 0 {
			t.Errorf("wrote %q with error %v, want %q", keys, err, want)
		}
	}
}

func TestFullStorageStopsOnlyNewNames(t *testing.T) {
	w := newWorld(t)
	w.local("b")
	w.wantWrites("at first", certstatus.RootPrivateKey, certstatus.RootKey, fileOf("b"))
	data := make([]byte, feed.MaxFile)
	for i := range feed.MaxBytes / feed.MaxFile {
		w.put(fmt.Sprint("filler/", i), data)
	}
	w.local("a")
	w.now = w.now.Add(leafLifetime)
	if keys, err := w.settle(); !errors.Is(err, feed.ErrFull) || !slices.Equal(keys, []string{fileOf("b")}) {
		t.Errorf("wrote %q with error %v", keys, err)
	}
}
