package agent_test

import (
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/nodeapi"
)

func TestAPreparedTaskGetsItsSecretsAgainAfterAReboot(t *testing.T) {
	secret := nodeapi.Item{Kind: nodeapi.ItemSecret, ID: "s", Secret: &cluster.Secret{ID: "s", Spec: &swarm.SecretSpec{Data: []byte("word")}}}
	uses := func(w *nodeapi.WantedTask) {
		w.Spec.ContainerSpec.Secrets = []*swarm.SecretReference{{SecretID: "s", File: &swarm.SecretReferenceFileTarget{
			Name: "pw", UID: strconv.Itoa(os.Getuid()), GID: strconv.Itoa(os.Getgid()), Mode: 0o400,
		}}}
	}
	bubble(t, func(t *testing.T, n *node) {
		n.assign(true, secret, task("t1", cluster.StateReady, uses))
		n.is("t1", cluster.StateReady, false, "")
		n.stop()
		if err := os.RemoveAll(filepath.Join(n.dir, "run")); err != nil {
			t.Fatal(err)
		}
		if err := os.MkdirAll(filepath.Join(n.dir, "run/payloads/t1"), 0o700); err != nil { // a daemon has died while it wrote them
			t.Fatal(err)
		}
		n.boot()
		n.assign(true, secret, task("t1", cluster.StateRunning, uses))
		n.is("t1", cluster.StateRunning, true, "")
		if got, err := os.ReadFile(filepath.Join(n.dir, "run/payloads/t1/0")); string(got) != "word" {
			t.Errorf("the file of the secret has %q: %v", got, err)
		}
	})
}
