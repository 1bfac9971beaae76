package membership

import (
	"bytes"
	"strings"
	"testing"

	api "github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/control"
	"github.com/skep-dev/skep/internal/pki"
)

// rotate rotates the root CA.
func (h *host) rotate(ca api.CAConfig) {
	h.t.Helper()
	eventually(h.t, "the rotation begins", func() (bool, any) {
		c, err := h.Control()
		if err != nil {
			return false, err
		}
		sw, err := c.Swarm.Get(h.t.Context())
		if err != nil {
			return false, err
		}
		sw.Spec.CAConfig.SigningCACert, sw.Spec.CAConfig.SigningCAKey = ca.SigningCACert, ca.SigningCAKey
		if ca.SigningCACert == "" {
			sw.Spec.CAConfig.ForceRotate++
		}
		err = c.Swarm.Update(h.t.Context(), sw.Version.Index, sw.Spec, control.UpdateFlags{})
		return err == nil, err
	})
}

// rotated waits until all hosts trust a root other than old and have certificates from it.
func rotated(t *testing.T, old []byte, hosts ...*host) {
	t.Helper()
	for _, h := range hosts {
		eventually(t, h.name+" trusts the new root", func() (bool, any) {
			m := h.cur.Load()
			if m == nil {
				return false, "in no swarm"
			}
			root := m.id.Root()
			return !bytes.Equal(root.CertPEM(), old) && bytes.Equal(m.id.Issuer().RawSubjectPublicKeyInfo, root.Certificate().RawSubjectPublicKeyInfo),
				m.id.Issuer().NotBefore
		})
	}
}

// TestRootRotation checks that every node gets a certificate of the new root and none is marked down
// because of it, although one is off at first and the leader is lost meanwhile.
func TestRootRotation(t *testing.T) {
	t.Parallel()
	hosts := make([]*host, 5)
	for i := range hosts {
		hosts[i] = newHost(t, "82.0", i+1)
	}
	hosts[0].init(quick())
	for i, h := range hosts[1:] {
		role := asManager
		if i >= 2 {
			role = api.NodeRoleWorker
		}
		h.join(hosts[0], role)
	}
	all := map[string]string{"host1": "manager ready reachable", "host2": "manager ready reachable", "host3": "manager ready reachable",
		"host4": "worker ready", "host5": "worker ready"}
	expectNodes(t, hosts[0], all)
	before := hosts[0].view().Cluster()
	old, token := before.RootCA.Cert, before.RootCA.WorkerToken

	hosts[4].stop()
	hosts[1].rotate(api.CAConfig{})
	eventually(t, "all others have new certificates, and have said so", func() (bool, any) {
		v := hosts[0].view()
		next := v.Cluster().RootCA.Next
		if next == nil {
			t.Fatal("the rotation is over though a node is away")
		}
		issued := 0
		for _, n := range v.Nodes() {
			if bytes.Equal(n.Description.TLSInfo.CertIssuerPublicKey, pki.PublicKey(next.Cert)) {
				issued++
			}
		}
		return issued == 4, issued
	})
	sixth := newHost(t, "82.0", 6) // joins with the old root
	if err := sixth.tryJoin(hosts[0], token); err != nil {
		t.Fatal(err)
	}
	hosts[3].stop() // only misses the switch to the new root
	lead := leaderOf(t, hosts[:3]...)
	lead.kill()
	lead.start()
	hosts[4].start()
	rotated(t, old, hosts[0], hosts[1], hosts[2], hosts[4])
	hosts[3].start()
	hosts = append(hosts, sixth)
	rotated(t, old, hosts...)
	all["host6"] = "worker ready"
	expectNodes(t, hosts[0], all)

	// The leader has answered for the nodes. A manager that has restarted may still be reading its log.
	var after *cluster.Cluster
	eventually(t, "the rotation has ended with new tokens", func() (bool, any) {
		after = hosts[0].view().Cluster()
		return after != nil && after.RootCA.WorkerToken != token && after.RootCA.Next == nil, after
	})

	seventh := newHost(t, "82.0", 7)
	if err := seventh.tryJoin(hosts[0], token); err == nil || !strings.Contains(err.Error(), "remote CA does not match fingerprint") {
		t.Errorf("joined with a token of the old root: %v", err)
	}
	if err := seventh.tryJoin(hosts[0], after.RootCA.WorkerToken); err != nil {
		t.Fatal(err)
	}
	all["host7"] = "worker ready"
	for _, h := range hosts[:3] { // all at once: what they have on disk is enough
		h.kill()
	}
	for _, h := range hosts[:3] {
		h.start()
	}
	expectNodes(t, hosts[0], all)
}

// TestUserProvidedRoot rotates to a root that the user provides, and away from it again.
func TestUserProvidedRoot(t *testing.T) {
	t.Parallel()
	hosts := []*host{newHost(t, "82.1", 1), newHost(t, "62.1", 2)}
	hosts[0].init(quick())
	hosts[1].join(hosts[0], api.NodeRoleWorker)
	first := hosts[0].view().Cluster().RootCA
	hosts[0].rotate(api.CAConfig{})
	rotated(t, first.Cert, hosts...)
	second := hosts[0].view().Cluster().RootCA
	hosts[0].rotate(api.CAConfig{SigningCACert: string(first.Cert), SigningCAKey: string(first.Key)})
	rotated(t, second.Cert, hosts...)
	eventually(t, "the first root is back", func() (bool, any) {
		now := hosts[0].view().Cluster().RootCA
		return bytes.Equal(now.Cert, first.Cert) && now.Next == nil, now.Next
	})
	expectNodes(t, hosts[0], map[string]string{"host1": "manager ready reachable", "host2": "worker ready"})
	c, err := hosts[0].Control()
	if err != nil {
		t.Fatal(err)
	}
	if sw, err := c.Swarm.Get(t.Context()); err != nil || sw.Spec.CAConfig.SigningCACert+sw.Spec.CAConfig.SigningCAKey != "" {
		t.Errorf("the spec exposes the signing certificate or key: %+v, %v", sw.Spec.CAConfig, err)
	}
}

// TestRemovedNodeIsRefusedAtOnce checks that the node's certificate is refused although it is valid for
// months.
func TestRemovedNodeIsRefusedAtOnce(t *testing.T) {
	t.Parallel()
	hosts := []*host{newHost(t, "82.2", 1), newHost(t, "62.2", 2)}
	hosts[0].init(quick())
	hosts[1].join(hosts[0], api.NodeRoleWorker)
	expectNodes(t, hosts[0], map[string]string{"host1": "manager ready reachable", "host2": "worker ready"})
	c, err := hosts[0].Control()
	if err != nil {
		t.Fatal(err)
	}
	id := hosts[1].NodeID()
	if err := c.Nodes.Remove(t.Context(), id, true); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the removed node reports its removal", func() (bool, any) {
		_, _, err := hosts[1].cur.Load().snapshot()
		return err != nil && strings.Contains(err.Error(), "was removed from the swarm"), err
	})
	if _, err := hosts[1].cur.Load().client.Renew(t.Context(), nil); err == nil || !strings.Contains(err.Error(), "was removed from the swarm") {
		t.Errorf("certificate renewal by a removed node: %v, want a refusal", err)
	}
}
