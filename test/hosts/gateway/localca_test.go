//go:build root

package gateway

import (
	"crypto/x509"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/test/hosts/fixtures/webclient"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestLocalCAStaysOnManagers follows the local CA of a swarm to the loss of its worker.
func TestLocalCAStaysOnManagers(t *testing.T) {
	fleet.OnlyInLongRun(t)
	fleet.Parallel(t)
	f := fleet.New(t, "manager1", "worker1")
	f.Swarm([]string{"manager1"}, []string{"worker1"})
	f.Do("manager1", "gateway enable --no-acme")
	f.Do("manager1", "service create -d --no-resolve-image --name wiki --constraint node.role==manager "+
		"--http-host wiki.internal --http-tls local skep/whoami")
	f.Prints("manager1", "gateway ca", "BEGIN CERTIFICATE")
	root := f.Do("manager1", "gateway ca")

	gatewayStep(f, "certificates are renewed from the same root", func(f *fleet.Fleet) { renewLocal(f, "worker1", "wiki.internal", root) })
	gatewayStep(f, "a worker cannot read or change the root", func(f *fleet.Fleet) { checkRootIsGuarded(f, "worker1", root) })
	gatewayStep(f, "the root is replaced after the loss of a worker", func(f *fleet.Fleet) {
		known := certificate(f, "manager1", "wiki.internal", root)
		f.Skep("machine", "kill", "worker1")
		f.Do("manager1", "node rm --force worker1")
		f.Do("manager1", "gateway disable --remove-certificates")
		f.Do("manager1", "gateway enable --no-acme")
		f.Prints("manager1", "gateway status", "skep local authority")
		next := f.Do("manager1", "gateway ca")
		cert := certificate(f, "manager1", "wiki.internal", next)
		if next == root || string(cert.RawSubjectPublicKeyInfo) == string(known.RawSubjectPublicKeyInfo) {
			f.T.Error("the root or the key of wiki.internal is the same")
		}
	})
}

// gatewayStorage returns the storage as the gateway of a machine sees it.
func gatewayStorage(f *fleet.Fleet, machine string) feed.Storage {
	return feed.NewClient(fmt.Sprintf("/proc/%d/root/run/skep/gateway/feed.sock", f.PID(machine)))
}

// certificate waits until a machine serves a host name with a certificate from root, and returns that.
func certificate(f *fleet.Fleet, machine, host, root string) *x509.Certificate {
	f.T.Helper()
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(root))
	return webclient.Served(f, machine, "https://"+host+"/", roots, http.StatusOK).TLS.PeerCertificates[0]
}

// renewLocal makes the renewal of a local certificate due, and waits until a machine serves the next one.
func renewLocal(f *fleet.Fleet, machine, host, root string) {
	f.T.Helper()
	before, storage, key := certificate(f, machine, host, root), gatewayStorage(f, machine), "certificates/local/"+host
	var content map[string]any
	f.Eventually("the certificate is readable", func() string {
		file, err := storage.Get(f.T.Context(), key)
		if err == nil {
			err = json.Unmarshal(file.Data, &content)
		}
		return fleet.ErrorText(err)
	})
	content["RenewAt"] = time.Now().Add(-time.Minute)
	data, err := json.Marshal(content)
	if err == nil {
		err = storage.Put(f.T.Context(), key, data)
	}
	if err != nil {
		f.T.Fatal(err)
	}
	f.Eventually(host+" is renewed", func() string {
		if certificate(f, machine, host, root).Equal(before) {
			return "the certificate is the same"
		}
		return ""
	})
}

// checkRootIsGuarded calls the storage as the gateway of a machine.
func checkRootIsGuarded(f *fleet.Fleet, machine, root string) {
	ctx, storage := f.T.Context(), gatewayStorage(f, machine)
	for _, prefix := range []string{"", "l", "local/", "local/root.key"} {
		if files, err := storage.List(ctx, prefix, 0); err != nil || strings.Contains(fmt.Sprint(files), "root.key") {
			f.T.Errorf("the list of %q has the key, or fails: %v", prefix, err)
		}
	}
	for _, key := range []string{
		"local/root.key", "/local/root.key", "local//root.key", "status/../local/root.key", "LOCAL/root.key",
	} {
		if _, err := storage.Get(ctx, key); err == nil {
			f.T.Errorf("%s was read", key)
		}
	}
	for _, key := range []string{"local/root.key", "local/root.crt"} {
		for _, err := range []error{storage.Put(ctx, key, []byte("other")), storage.Delete(ctx, key)} {
			if !strings.Contains(fleet.ErrorText(err), "belongs to the managers") {
				f.T.Errorf("a change of %s: %v", key, err)
			}
		}
	}
	if now := f.Try("manager1", "gateway ca"); strings.TrimSpace(now.Out) != strings.TrimSpace(root) {
		f.T.Errorf("the root has changed: %+v", now)
	}
}
