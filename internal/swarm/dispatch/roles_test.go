package dispatch

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/pki"
)

// forwardAs makes the leader m1 answer a call of package control for the holder of a certificate.
func forwardAs(t *testing.T, w *world, id *pki.Identity) error {
	t.Helper()
	in, err := Intrude(w.dial, "m1:2377", id)
	if err != nil {
		t.Fatal(err)
	}
	defer in.Close()
	return in.Say(t.Context(), "Forward", false, &forwardRequest{Method: "unlockkey"})
}

// TestRoleComesFromTheState: certificates outlive the role that they name.
func TestRoleComesFromTheState(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		for _, id := range []string{"m1", "m2", "m3"} {
			w.addNode(id, manager)
		}
		m1, m2 := w.manager("m1"), w.manager("m2")
		w.lead(m1)
		synctest.Wait()
		kept, stranger := w.identity("m2", manager, 0), w.identity("m9", manager, 0)
		if err := forwardAs(t, w, kept); err != nil {
			t.Fatalf("a manager: %v", err)
		}
		n := *w.store.View().Node("m2")
		n.Spec, n.Manager = &swarm.NodeSpec{Role: worker}, nil
		w.write(store.Nodes.Update(&n))
		if err := forwardAs(t, w, kept); !errdefs.IsPermissionDenied(err) {
			t.Errorf("a demoted manager: %v", err)
		}
		if err := forwardAs(t, w, w.identity("m2", manager, 0)); !errdefs.IsPermissionDenied(err) {
			t.Errorf("a demoted manager with a younger certificate: %v", err)
		}
		if _, err := m2.Forward(t.Context(), "x", false, nil); !errdefs.IsUnavailable(err) || !errors.Is(err, errs.ErrDemoted) {
			t.Errorf("Forward on the demoted manager: %v, want ErrDemoted", err)
		}
		if err := forwardAs(t, w, stranger); !errdefs.IsPermissionDenied(err) {
			t.Errorf("a node that the state does not know: %v", err)
		}
		n = *w.store.View().Node("m2")
		n.Spec = &swarm.NodeSpec{Role: manager}
		w.write(store.Nodes.Update(&n))
		if err := forwardAs(t, w, kept); err != nil {
			t.Errorf("a manager again: %v", err)
		}
	})
}

// TestACallOutlivesItsNodesCertificate: a new certificate closes the connection to the leader, and so does the end of a
// demoted manager.
func TestACallOutlivesItsNodesCertificate(t *testing.T) {
	for name, c := range map[string]struct {
		role   swarm.NodeRole
		writes bool
		want   string
	}{
		"a read in a renewal":   {manager, false, "<nil>"},
		"a write in a renewal":  {manager, true, "may have been made"},
		"a read in a demotion":  {worker, false, errs.ErrDemoted.Error()},
		"a write in a demotion": {worker, true, "stopped being a manager before the leader answered; the write may have been made"},
	} {
		bubble(t, func(t *testing.T, w *world) {
			w.addNode("m1", manager)
			w.addNode("m2", manager)
			m1, m2 := w.manager("m1"), w.manager("m2")
			w.lead(m1)
			synctest.Wait()
			m1.Control = func(ctx context.Context, _ string, _ []byte) ([]byte, error) {
				return nil, poll.Sleep(ctx, time.Second)
			}
			result := make(chan error, 1)
			go func() {
				_, err := m2.Forward(t.Context(), "x", c.writes, nil)
				result <- err
			}()
			synctest.Wait()
			csr, key, errRequest := pki.NewRequest()
			cert, errIssue := w.root.Issue(csr, pki.Subject{NodeID: "m2", Role: c.role, ClusterID: "c1"}, time.Now(), 0)
			if err := errors.Join(errRequest, errIssue, m2.Identity.Replace(cert, key)); err != nil {
				t.Fatal(err)
			}
			if c.role == worker {
				m2.peers.Close()
			} else if _, err := m2.peers.To("m1:2377"); err != nil { // as for another call
				t.Fatal(err)
			}
			if err := <-result; !strings.Contains(fmt.Sprint(err), c.want) {
				t.Errorf("%s: %v, want %q", name, err, c.want)
			}
			if _, err := m2.Forward(t.Context(), "x", c.writes, nil); errors.Is(err, errs.ErrDemoted) != (c.role == worker) {
				t.Errorf("%s: the next call: %v", name, err)
			}
		})
	}
}

// TestCertificatesAreRemembered checks that the certificates that a node has used are known when it is
// removed.
func TestCertificatesAreRemembered(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		w.addNode("m1", manager)
		w.addNode("w1", worker)
		w.lead(w.manager("m1"))
		settle(time.Second)
		long, short := w.identity("w1", worker, 1000*time.Hour), w.identity("w1", worker, time.Hour)
		for _, id := range []*pki.Identity{long, short} {
			n := w.nodeAs(id, "m1:2377")
			settle(time.Second)
			n.stop()
			settle(10 * time.Second)
		}
		if got, want := w.store.View().Node("w1").CertificateEnds, long.Peer().NotAfter; !got.Equal(want) {
			t.Errorf("the last certificate ends at %v, the node's record says %v", want, got)
		}
	})
}
