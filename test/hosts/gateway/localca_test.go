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
	"github.com/skep-dev/skep/test/hosts/fixtures/releases"
	"github.com/skep-dev/skep/test/hosts/fixtures/webclient"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestLocalCAStaysOnManagers follows the local CA of a swarm from 1.0.0 through the upgrade of its manager and its
// worker, to the loss of the worker.
func TestLocalCAStaysOnManagers(t *testing.T) {
	fleet.OnlyInLongRun(t)
	fleet.Parallel(t)
	old := releases.Build(t, releases.WithSigningGateways)
	f, replace := releases.NewFleet(t, old, []string{"manager1", "worker1"})
	f.Swarm([]string{"manager1"}, []string{"worker1"})
	host := "DOCKER_HOST=unix://" + f.Socket("manager1")
	if r := f.Exec([]string{host}, old, "gateway", "enable", "--no-acme"); r.Exit != 0 { // the client writes the settings
		t.Fatalf("%+v", r)
	}
	f.Do("manager1", "service create -d --no-resolve-image --name wiki --constraint node.role==manager "+
		"--http-host wiki.internal --http-tls local skep/whoami")
	f.Do("manager1", "service create -d --no-resolve-image --name plain --constraint node.role==manager "+
		"--label traefik.http.routers.a.rule=Host(`plain.internal`) --label traefik.constraint-label=inner skep/whoami")
	f.Prints("manager1", "gateway ca", "BEGIN CERTIFICATE")
	root := f.Do("manager1", "gateway ca")
	first := certificate(f, "worker1", "wiki.internal", root)
	upgradeNode := func(f *fleet.Fleet, machine string) {
		socket := gatewaySocket(f, machine)
		replace(machine)
		f.Eventually(machine+" has restarted", func() string {
			if gatewaySocket(f, machine) == socket {
				return "the socket for the gateway is the same"
			}
			_, err := gatewayStorage(f, machine).List(f.T.Context(), "", 0)
			return fleet.ErrorText(err)
		})
	}

	upgradeNode(f, "manager1")
	gatewayStep(f, "gateways of 1.0.0 get certificates from the same root", func(f *fleet.Fleet) {
		if !certificate(f, "worker1", "wiki.internal", root).Equal(first) {
			f.T.Error("wiki.internal has another certificate")
		}
		webclient.Served(f, "worker1", "http://plain.internal/", nil, http.StatusOK)
		f.Prints("manager1", "gateway status", "Gateways of skep 1.0.0 may still run")
		f.Do("manager1", "service update -d --http-host-add second.internal wiki")
		certificate(f, "worker1", "second.internal", root)
		renewLocal(f, "worker1", "wiki.internal", root)
	})
	gatewayStep(f, "a worker cannot read or change the root", func(f *fleet.Fleet) { checkRootIsGuarded(f, "worker1", root) })
	upgradeNode(f, "worker1")
	f.Do("manager1", "gateway enable")
	gatewayStep(f, "new gateways get certificates from the same root", func(f *fleet.Fleet) {
		f.Do("manager1", "service update -d --http-host-add third.internal wiki")
		certificate(f, "worker1", "third.internal", root)
		renewLocal(f, "worker1", "wiki.internal", root)
		checkRootIsGuarded(f, "worker1", root)
	})
	gatewayStep(f, "a site of 1.0.0 is served until the gateway is told otherwise", func(f *fleet.Fleet) {
		webclient.Served(f, "worker1", "http://plain.internal/", nil, http.StatusOK)
		f.Prints("manager1", "gateway status", "Service plain: unsafe: it is served on every node", "is served without TLS")
		f.Prints("manager1", "doctor", "service plain: it is served on every node")
		f.Says("Service plain: its routers are not served", "manager1", "gateway enable --expose enabled")
		webclient.Served(f, "worker1", "http://plain.internal/", nil, http.StatusNotFound)
	})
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

// gatewaySocket returns what identifies the socket of a machine's gateway until its daemon restarts.
func gatewaySocket(f *fleet.Fleet, machine string) string {
	return f.Inside(machine, "stat -c '%i %y' /run/skep/gateway/feed.sock || true")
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
