package dispatch

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// TestSecretsFollowTasks: a node only has a secret while one of its tasks needs it.
func TestSecretsFollowTasks(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		_, n1, n2 := oneLeader(w)
		w.write(
			store.Secrets.Create(&cluster.Secret{ID: "sec", Spec: &swarm.SecretSpec{Data: []byte("one")}}),
			store.Configs.Create(&cluster.Config{ID: "cfg", Spec: &swarm.ConfigSpec{Data: []byte("one")}}),
			store.Secrets.Create(&cluster.Secret{ID: "other", Spec: &swarm.SecretSpec{Data: []byte("nobody's")}}),
		)
		w.service("plain", "")
		w.service("web", "")
		web := *w.store.View().Service("web")
		spec := *web.Spec
		spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{
			Image:   "busybox:1",
			Secrets: []*swarm.SecretReference{{SecretID: "sec"}},
			Configs: []*swarm.ConfigReference{{ConfigID: "cfg"}},
		}
		web.Spec = &spec
		w.write(store.Services.Update(&web))
		has := func(when string, n *fakeNode, want bool) {
			t.Helper()
			settle(time.Second)
			sec, cfg := n.item(nodeapi.ItemSecret, "sec"), n.item(nodeapi.ItemConfig, "cfg")
			if (sec != nil) != want || (cfg != nil) != want {
				t.Errorf("%s: secret %v, config %v; want them sent: %t", when, sec, cfg, want)
			}
			if want && (string(sec.Secret.Spec.Data) != "one" || string(cfg.Config.Spec.Data) != "one") {
				t.Errorf("%s: %+v, %+v", when, sec.Secret, cfg.Config)
			}
			if n.item(nodeapi.ItemSecret, "other") != nil {
				t.Errorf("%s: a secret that no task refers to was sent", when)
			}
		}
		w.task("p", "plain", "w1", "", 1)
		has("no task needs it", n1, false)
		w.task("t1", "web", "w1", "", 1)
		w.task("t2", "web", "w1", "", 2)
		has("two tasks", n1, true)
		has("none here", n2, false)
		w.desire("t1", cluster.StateShutdown)
		has("one task still needs it", n1, true)
		n1.observe("t2", cluster.Status{State: cluster.StateRunning, Serving: true})
		has("it runs", n1, true)
		n1.stop()
		n1 = w.node("w1", worker, "m1:2377")
		has("sent again after a registration", n1, true)
		n1.observe("t2", cluster.Status{State: cluster.StateFailed})
		has("the last task has ended", n1, false)
		w.task("t3", "web", "w2", "", 3)
		has("the replacement task's node", n2, true)
		has("the old task's node", n1, false)
		w.desire("t3", cluster.StateRemove)
		has("told to go", n2, false)
	})
}

// TestRegistrySecretsReachAllNodes: every node gets the secrets with certificates of registries, even
// without a task.
func TestRegistrySecretsReachAllNodes(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		_, n1, n2 := oneLeader(w)
		hub := &cluster.Secret{ID: "hub", Spec: &swarm.SecretSpec{
			Annotations: swarm.Annotations{Labels: map[string]string{labels.Registry: "hub:5000,,10.0.0.1:5000"}}, Data: []byte("key"),
		}}
		if got := hub.Registries(); len(got) != 2 {
			t.Errorf("registries = %q, want 2", got)
		}
		has := func(when string, want bool) {
			t.Helper()
			settle(time.Second)
			for _, n := range []*fakeNode{n1, n2} {
				if got := n.item(nodeapi.ItemSecret, "hub"); (got != nil) != want {
					t.Errorf("%s: item %v, want it sent: %t", when, got, want)
				}
			}
		}
		w.write(store.Secrets.Create(hub))
		has("made", true)
		w.write(store.Secrets.Delete(store.Secrets.Get(w.store.View(), "hub")))
		has("removed", false)
	})
}

// keeper is a plugin that stores one secret.
type keeper struct {
	value string
	err   error
	asked []byte // last request
}

func (k *keeper) Call(_ context.Context, plugin, kind, method string, _ time.Duration, in, out any) (err error) {
	if plugin != "vault" || kind != "secretprovider" || method != "SecretProvider.GetSecret" {
		return errs.Invalidf("%s %s %s", plugin, kind, method)
	}
	if k.asked, err = json.Marshal(in); err != nil || k.err != nil {
		return cmp.Or(err, k.err)
	}
	return json.Unmarshal(fmt.Appendf(nil, `{"Value":%q,"DoNotReuse":true}`, base64.StdEncoding.EncodeToString([]byte(k.value))), out)
}

// TestSecretsOfPlugins: only nodes whose tasks need a secret get it from its plugin. The plugin
// gets the details of the task, and its errors reach the node.
func TestSecretsOfPlugins(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		m, n1, n2 := oneLeader(w)
		w.write(
			store.Secrets.Create(&cluster.Secret{ID: "sec", Spec: &swarm.SecretSpec{Annotations: swarm.Annotations{Name: "db", Labels: map[string]string{"path": "x"}}, Driver: &swarm.Driver{Name: "vault"}}}),
			store.Secrets.Create(&cluster.Secret{ID: "own", Spec: &swarm.SecretSpec{Data: []byte("x")}}),
		)
		w.service("web", "")
		web := *w.store.View().Service("web")
		spec := *web.Spec
		spec.EndpointSpec = &swarm.EndpointSpec{Mode: swarm.ResolutionModeDNSRR, Ports: []swarm.PortConfig{{Protocol: "udp", TargetPort: 53, PublishMode: swarm.PortConfigPublishModeHost}}}
		spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: "busybox:1", Secrets: []*swarm.SecretReference{{SecretID: "sec"}, {SecretID: "own"}}}
		web.Spec = &spec
		w.write(store.Services.Update(&web))
		w.task("t1", "web", "w1", "", 1)
		settle(time.Second)
		if n1.item(nodeapi.ItemSecret, "sec") != nil || n1.item(nodeapi.ItemProvided, "sec") == nil {
			t.Error("a plugin's secret must be sent as ItemProvided only: ItemSecret would be empty")
		}
		_, err := n1.client.Provided(t.Context(), "t1", "sec")
		if !errdefs.IsUnavailable(err) {
			t.Errorf("a manager without plugins: %v", err)
		}
		k := &keeper{value: "hush"}
		m.Plugins = k
		got, err := n1.client.Provided(t.Context(), "t1", "sec")
		if err != nil || string(got.Data) != "hush" || !got.Once {
			t.Errorf("%+v, %v", got, err)
		}
		want := `{"SecretName":"db","SecretLabels":{"path":"x"},"ServiceName":"web","ServiceID":"web","ServiceEndpointSpec":{"Mode":1,"Ports":[{"Protocol":1,"TargetPort":53,"PublishMode":1}]},` +
			`"TaskID":"t1","TaskName":"web.1.t1","TaskImage":"busybox:1","NodeID":"w1"}`
		if string(k.asked) != want {
			t.Errorf("the plugin received\n%s\nwant\n%s", k.asked, want)
		}
		k.asked = nil
		for what, ask := range map[string]func() (nodeapi.Provided, error){
			"another node":     func() (nodeapi.Provided, error) { return n2.client.Provided(t.Context(), "t1", "sec") },
			"another task":     func() (nodeapi.Provided, error) { return n1.client.Provided(t.Context(), "t9", "sec") },
			"another secret":   func() (nodeapi.Provided, error) { return n1.client.Provided(t.Context(), "t1", "else") },
			"one of the swarm": func() (nodeapi.Provided, error) { return n1.client.Provided(t.Context(), "t1", "own") },
		} {
			if got, err := ask(); err == nil || k.asked != nil || got.Data != nil {
				t.Errorf("%s: %+v, %v", what, got, err)
			}
		}
		for value, says := range map[string]string{"": "0 bytes", strings.Repeat("x", 500<<10): "512000 bytes"} {
			k.value = value
			if _, err := n1.client.Provided(t.Context(), "t1", "sec"); !errdefs.IsInvalidArgument(err) || !strings.Contains(err.Error(), says) {
				t.Errorf("%s: %v", says, err)
			}
		}
		k.err = errs.Unavailablef("sealed")
		if _, err := n1.client.Provided(t.Context(), "t1", "sec"); !errdefs.IsUnavailable(err) || err.Error() != "sealed" {
			t.Errorf("the plugin's error: got %v, want sealed", err)
		}
		w.desire("t1", cluster.StateShutdown)
		if _, err := n1.client.Provided(t.Context(), "t1", "sec"); !errdefs.IsPermissionDenied(err) {
			t.Errorf("a task that is being stopped: got %v, want permission denied", err)
		}
	})
}
