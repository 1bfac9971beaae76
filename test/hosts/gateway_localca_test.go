package hosts

import (
	"crypto/x509"
	"encoding/json"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/gateway/feed"
)

// releaseWithSigningGateways is 1.0.0, whose gateways read the key of the local CA and sign with it.
const releaseWithSigningGateways = "7109e262d7439a319f34f31b7c498a83b7383e9b"

// TestLocalCAStaysOnManagers follows the local CA of a swarm from 1.0.0 through the upgrade of its manager and its
// worker, to the loss of the worker.
func TestLocalCAStaysOnManagers(t *testing.T) {
	t.Parallel()
	old := release(t, releaseWithSigningGateways)
	f, replace := fleetOf(t, old, []string{"manager1", "worker1"})
	f.swarm([]string{"manager1"}, []string{"worker1"})
	host := "DOCKER_HOST=unix://" + filepath.Join(f.root, "manager1", "skep.sock")
	if r := f.exec([]string{host}, old, "gateway", "enable", "--no-acme"); r.exit != 0 { // the client writes the settings
		t.Fatalf("%+v", r)
	}
	f.do("manager1", "service create -d --no-resolve-image --name wiki --constraint node.role==manager "+
		"--host wiki.internal --http-tls local skep/whoami")
	f.do("manager1", "service create -d --no-resolve-image --name plain --constraint node.role==manager "+
		"--label traefik.http.routers.a.rule=Host(`plain.internal`) --label traefik.constraint-label=inner skep/whoami")
	f.prints("manager1", "gateway ca", "BEGIN CERTIFICATE")
	root := f.do("manager1", "gateway ca")
	first := f.certificate("worker1", "wiki.internal", root)
	upgradeNode := func(f *fleet, machine string) {
		socket := f.gatewaySocket(machine)
		replace(machine)
		f.eventually(machine+" has restarted", func() string {
			if f.gatewaySocket(machine) == socket {
				return "the socket for the gateway is the same"
			}
			_, err := f.gatewayStorage(machine).List(f.t.Context(), "", 0)
			return errorText(err)
		})
	}

	upgradeNode(f, "manager1")
	f.step("gateways of 1.0.0 get certificates from the same root", func(f *fleet) {
		if !f.certificate("worker1", "wiki.internal", root).Equal(first) {
			f.t.Error("wiki.internal has another certificate")
		}
		f.served("worker1", "http://plain.internal/", nil, http.StatusOK)
		f.prints("manager1", "gateway status", "Gateways of skep 1.0.0 may still run")
		f.do("manager1", "service update -d --host-add second.internal wiki")
		f.certificate("worker1", "second.internal", root)
		f.renewLocal("worker1", "wiki.internal", root)
	})
	f.step("a worker cannot read or change the root", func(f *fleet) { f.checkRootIsGuarded("worker1", root) })
	upgradeNode(f, "worker1")
	f.do("manager1", "gateway enable")
	f.step("new gateways get certificates from the same root", func(f *fleet) {
		f.do("manager1", "service update -d --host-add third.internal wiki")
		f.certificate("worker1", "third.internal", root)
		f.renewLocal("worker1", "wiki.internal", root)
		f.checkRootIsGuarded("worker1", root)
	})
	f.step("a site of 1.0.0 is served until the gateway is told otherwise", func(f *fleet) {
		f.served("worker1", "http://plain.internal/", nil, http.StatusOK)
		f.prints("manager1", "gateway status", "Service plain: unsafe: it is served on every node", "is served without TLS")
		f.prints("manager1", "doctor", "service plain: it is served on every node")
		f.says("Service plain: its routers are not served", "manager1", "gateway enable --expose enabled")
		f.served("worker1", "http://plain.internal/", nil, http.StatusNotFound)
	})
	f.step("the root is replaced after the loss of a worker", func(f *fleet) {
		known := f.certificate("manager1", "wiki.internal", root)
		f.skep("machine", "kill", "worker1")
		f.do("manager1", "node rm --force worker1")
		f.do("manager1", "gateway disable --remove-certificates")
		f.do("manager1", "gateway enable --no-acme")
		f.prints("manager1", "gateway status", "skep local authority")
		next := f.do("manager1", "gateway ca")
		cert := f.certificate("manager1", "wiki.internal", next)
		if next == root || string(cert.RawSubjectPublicKeyInfo) == string(known.RawSubjectPublicKeyInfo) {
			f.t.Error("the root or the key of wiki.internal is the same")
		}
	})
}

func errorText(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

// gatewaySocket returns what identifies the socket of a machine's gateway until its daemon restarts.
func (f *fleet) gatewaySocket(machine string) string {
	return f.inside(machine, "stat -c '%i %y' /run/skep/gateway/feed.sock || true")
}

// gatewayStorage returns the storage as the gateway of a machine sees it.
func (f *fleet) gatewayStorage(machine string) feed.Storage {
	return feed.NewClient(fmt.Sprintf("/proc/%d/root/run/skep/gateway/feed.sock", f.pid(machine)))
}

// certificate waits until a machine serves a host name with a certificate from root, and returns that.
func (f *fleet) certificate(machine, host, root string) *x509.Certificate {
	f.t.Helper()
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(root))
	return f.served(machine, "https://"+host+"/", roots, http.StatusOK).TLS.PeerCertificates[0]
}

// renewLocal makes the renewal of a local certificate due, and waits until a machine serves the next one.
func (f *fleet) renewLocal(machine, host, root string) {
	f.t.Helper()
	before, storage, key := f.certificate(machine, host, root), f.gatewayStorage(machine), "certificates/local/"+host
	var content map[string]any
	f.eventually("the certificate is readable", func() string {
		file, err := storage.Get(f.t.Context(), key)
		if err == nil {
			err = json.Unmarshal(file.Data, &content)
		}
		return errorText(err)
	})
	content["RenewAt"] = time.Now().Add(-time.Minute)
	data, err := json.Marshal(content)
	if err == nil {
		err = storage.Put(f.t.Context(), key, data)
	}
	if err != nil {
		f.t.Fatal(err)
	}
	f.eventually(host+" is renewed", func() string {
		if f.certificate(machine, host, root).Equal(before) {
			return "the certificate is the same"
		}
		return ""
	})
}

// checkRootIsGuarded calls the storage as the gateway of a machine.
func (f *fleet) checkRootIsGuarded(machine, root string) {
	ctx, storage := f.t.Context(), f.gatewayStorage(machine)
	for _, prefix := range []string{"", "l", "local/", "local/root.key"} {
		if files, err := storage.List(ctx, prefix, 0); err != nil || strings.Contains(fmt.Sprint(files), "root.key") {
			f.t.Errorf("the list of %q has the key, or fails: %v", prefix, err)
		}
	}
	for _, key := range []string{
		"local/root.key", "/local/root.key", "local//root.key", "status/../local/root.key", "LOCAL/root.key",
	} {
		if _, err := storage.Get(ctx, key); err == nil {
			f.t.Errorf("%s was read", key)
		}
	}
	for _, key := range []string{"local/root.key", "local/root.crt"} {
		for _, err := range []error{storage.Put(ctx, key, []byte("other")), storage.Delete(ctx, key)} {
			if !strings.Contains(errorText(err), "belongs to the managers") {
				f.t.Errorf("a change of %s: %v", key, err)
			}
		}
	}
	if now := f.try("manager1", "gateway ca"); strings.TrimSpace(now.out) != strings.TrimSpace(root) {
		f.t.Errorf("the root has changed: %+v", now)
	}
}
