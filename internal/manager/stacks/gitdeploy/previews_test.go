package gitdeploy

import (
	"context"
	"slices"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/stacks/seal"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
)

func TestGrantsStayConfinedAfterTheirPreviews(t *testing.T) {
	simulate(t, func(w *world) {
		preview := cluster.PreviewName("shop", "f/1")
		cases := map[string]struct {
			stacks   []string
			confined bool
		}{
			"stack and preview":  {[]string{"shop", preview}, true},
			"before its preview": {[]string{preview}, true},
			"similar":            {[]string{"shop-gone-abcdef"}, false},
		}
		sessions := map[string]uint64{}
		for name, c := range cases {
			rights := cluster.ClientRights{Role: cluster.RoleOperate, Stacks: c.stacks}
			rights = w.Store.View().Seals().MarkNew(rights)
			w.write(store.Grants.Create(&cluster.Grant{ID: name, Name: name, ClientRights: rights}))
			sessions[name] = store.Grants.Get(w.Store.View(), name).SessionVersion()
		}
		w.push("main=a f/1=p")
		w.expect("p")
		w.push("main=a")
		w.expect("remove")
		for name, c := range cases {
			v := w.Store.View()
			if g := store.Grants.Get(v, name); g.Confined != c.confined || g.SessionVersion() != sessions[name] {
				t.Errorf("%s: %+v", name, g)
			}
		}
	})
}

func TestNoObjectOutlivesThePreviewsSeal(t *testing.T) {
	simulate(t, func(w *world) {
		w.push("main=a f/1=p f/2=p")
		w.expect("p p")
		w.push("main=a f/1=p")
		w.expect("remove")
		running, ended := cluster.PreviewName("shop", "f/1"), cluster.PreviewName("shop", "f/2")
		network := func(stack string) store.Change {
			a := cluster.Author{ClientRights: cluster.ClientRights{Role: cluster.RoleOperate, Stacks: []string{stack}}}
			a.Previews = map[string]bool{stack: true}
			return store.Networks.Create(&cluster.Network{ID: stack, Spec: &swarm.NetworkSpec{Annotations: swarm.Annotations{
				Name: stack + "_late", Labels: map[string]string{cluster.LabelStack: stack, labels.Author: a.Label()},
			}}})
		}
		w.write(network(running))
		for name, c := range map[string]store.Change{
			"a network after the end":  network(ended),
			"the end before a network": store.Stacks.Delete(store.Stacks.Get(w.Store.View(), running)),
		} {
			if seal.NewGate(w.Store).Admit(w.t.Context(), []store.Change{c}, func(context.Context) error { return nil }) == nil {
				t.Errorf("%s is admitted", name)
			}
		}
	})
}

func TestEachCommitOverTheLimitOfPreviewsGetsOneStatus(t *testing.T) {
	simulate(t, func(w *world) {
		w.push("main=a f/1=p f/2=p f/3=first other=never")
		w.expect("p p")
		w.push("down")
		w.elect()
		w.push("main=a f/1=p f/2=p f/3=first")
		w.push("main=a f/1=p f/2=p f/3=second")
		w.expect("")
		w.mu.Lock()
		defer w.mu.Unlock()
		if !slices.Equal(w.skipped, []string{"first", "second"}) {
			t.Errorf("statuses of %q", w.skipped)
		}
	})
}
