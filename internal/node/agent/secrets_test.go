//go:build root

package agent_test

import (
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/testenv"
)

func TestSecretsAndConfigs(t *testing.T) {
	testenv.NeedRoot(t)
	bubble(t, func(t *testing.T, n *node) {
		with := func(w *nodeapi.WantedTask) {
			w.Spec.ContainerSpec.Secrets = []*swarm.SecretReference{{SecretID: "s1", SecretName: "key", File: &swarm.SecretReferenceFileTarget{Name: "key", UID: "33", GID: "33", Mode: 0o440}}}
			w.Spec.ContainerSpec.Configs = []*swarm.ConfigReference{{ConfigID: "c1", ConfigName: "conf", File: &swarm.ConfigReferenceFileTarget{Name: "/etc/x.conf", Mode: 0o444}}}
		}
		n.assign(true, task("t1", cluster.StateRunning, with))
		n.is("t1", cluster.StatePreparing, false, "secret key has not reached this node yet")
		n.assign(false,
			nodeapi.Item{Kind: nodeapi.ItemSecret, ID: "s1", Secret: &cluster.Secret{ID: "s1", Spec: &swarm.SecretSpec{Data: []byte("hush")}}},
			nodeapi.Item{Kind: nodeapi.ItemConfig, ID: "c1", Config: &cluster.Config{ID: "c1", Spec: &swarm.ConfigSpec{Data: []byte("x=1")}}})
		n.after(2 * time.Second)
		n.is("t1", cluster.StateRunning, true, "")
		_, req, _ := n.rt.Container("web.1.t1")
		mounts := req.Request.HostConfig.Mounts
		if len(mounts) != 2 || mounts[0].Target != "/run/secrets/key" || mounts[1].Target != "/etc/x.conf" || !mounts[0].ReadOnly {
			t.Fatalf("%+v", mounts)
		}
		if data, err := os.ReadFile(mounts[0].Source); err != nil || string(data) != "hush" {
			t.Errorf("%q %v", data, err)
		}
		n.assign(false, nodeapi.Item{Kind: nodeapi.ItemTask, ID: "t1"})
		if _, err := os.Stat(mounts[0].Source); !os.IsNotExist(err) {
			t.Errorf("the secret is still there: %v", err)
		}
	})
}

// TestProvidedSecrets: a plugin's secret is fetched once for the tasks of an update, or for each task if the
// plugin forbids reuse.
func TestProvidedSecrets(t *testing.T) {
	testenv.NeedRoot(t)
	bubble(t, func(t *testing.T, n *node) {
		var asked atomic.Int64
		var once, sealed atomic.Bool
		sealed.Store(true)
		n.provided = func(task, secret string) (nodeapi.Provided, error) {
			if sealed.Load() {
				return nodeapi.Provided{}, errs.Unavailablef("vault is sealed")
			}
			return nodeapi.Provided{Data: []byte(fmt.Sprint(secret, " ", asked.Add(1))), Once: once.Load()}, nil
		}
		with := func(forced uint64) func(*nodeapi.WantedTask) {
			return func(w *nodeapi.WantedTask) {
				w.Spec.ForceUpdate = forced
				w.Spec.ContainerSpec.Secrets = []*swarm.SecretReference{{SecretID: "s1", SecretName: "db", File: &swarm.SecretReferenceFileTarget{Name: "db"}}}
			}
		}
		secret := nodeapi.Item{Kind: nodeapi.ItemProvided, ID: "s1", Secret: &cluster.Secret{ID: "s1", Spec: &swarm.SecretSpec{Driver: &swarm.Driver{Name: "vault"}}}}
		n.assign(true, secret, task("t1", cluster.StateRunning, with(0)))
		n.is("t1", cluster.StatePreparing, false, "secret db: vault is sealed")
		sealed.Store(false)
		n.after(2 * time.Second)
		holds := func(id, want string) {
			t.Helper()
			n.is(id, cluster.StateRunning, true, "")
			_, req, _ := n.rt.Container("web.1." + id)
			if data, err := os.ReadFile(req.Request.HostConfig.Mounts[0].Source); string(data) != want {
				t.Errorf("%s has %q, %v, want %q", id, data, err, want)
			}
		}
		holds("t1", "s1 1")
		n.assign(false, task("t2", cluster.StateRunning, with(0)))
		holds("t2", "s1 1")
		once.Store(true)
		n.assign(false, task("t3", cluster.StateRunning, with(1)))
		holds("t3", "s1 2")
		n.assign(false, task("t4", cluster.StateRunning, with(1)))
		holds("t4", "s1 3")
		once.Store(false)
		for i := range uint64(3) {
			n.assign(false, task(fmt.Sprint("u", i), cluster.StateRunning, with(2+i)))
			holds(fmt.Sprint("u", i), fmt.Sprint("s1 ", 4+i))
		}
		n.assign(false, task("u3", cluster.StateRunning, with(2))) // the value of an earlier update is not kept
		holds("u3", "s1 7")
		n.assign(true, task("t1", cluster.StateRunning, with(0))) // no task needs it any more
		n.assign(false, secret, task("t5", cluster.StateRunning, with(0)))
		holds("t5", "s1 8")
		updated := func(w *nodeapi.WantedTask) { w.Spec.ContainerSpec.Env = []string{"A=b"} } // not forced
		for _, id := range []string{"t6", "t7"} {
			n.assign(false, task(id, cluster.StateRunning, with(0), updated))
			holds(id, "s1 9")
		}
	})
}

// TestSecretVariables: a secret that is also a variable is written to a file that only the engine reads.
func TestSecretVariables(t *testing.T) {
	testenv.NeedRoot(t)
	bubble(t, func(t *testing.T, n *node) {
		with := func(target string) func(*nodeapi.WantedTask) {
			return func(w *nodeapi.WantedTask) {
				w.SecretEnv = []labels.SecretVar{{Name: "DB", Target: "db"}, {Name: "ODD", Target: target}}
				for _, name := range []string{"db", "zero", "long"} {
					w.Spec.ContainerSpec.Secrets = append(w.Spec.ContainerSpec.Secrets, &swarm.SecretReference{SecretID: name, SecretName: name, File: &swarm.SecretReferenceFileTarget{Name: name}})
				}
			}
		}
		items := []nodeapi.Item{task("t1", cluster.StateRunning, with("db")), task("t2", cluster.StateRunning, with("zero")), task("t3", cluster.StateRunning, with("long"))}
		for name, data := range map[string]string{"db": "hu\nsh\r\n\n", "zero": "a\x00b", "long": strings.Repeat("x", 128<<10-4)} {
			items = append(items, nodeapi.Item{Kind: nodeapi.ItemSecret, ID: name, Secret: &cluster.Secret{ID: name, Spec: &swarm.SecretSpec{Data: []byte(data)}}})
		}
		n.assign(true, items...)
		n.is("t1", cluster.StateRunning, true, "")
		n.is("t2", cluster.StateRejected, false, "the secret zero holds a zero byte, which no variable can (skep.secret.env)")
		n.is("t3", cluster.StateRejected, false, "the secret long is longer than a variable can be, 131072 bytes (skep.secret.env)")
		_, req, _ := n.rt.Container("web.1.t1")
		if len(req.Request.Env) != 0 || len(req.Request.HostConfig.Mounts) != 3 {
			t.Errorf("%+v", req.Request)
		}
		if data, err := os.ReadFile(req.EnvFile); err != nil || string(data) != "DB=hu\nsh\x00ODD=hu\nsh\x00" {
			t.Errorf("%q %v", data, err)
		}
		if st, err := os.Stat(req.EnvFile); err != nil || st.Mode().Perm() != 0o600 {
			t.Errorf("%v %v", st, err)
		}
	})
}
