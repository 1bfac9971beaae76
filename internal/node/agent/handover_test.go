package agent_test

import (
	"testing"
	"time"

	"github.com/moby/moby/api/types/mount"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/nodeapi"
)

type change = func(*nodeapi.WantedTask)

// database gives a task the volume "data" and an hour to stop.
func database(w *nodeapi.WantedTask) {
	grace := time.Hour
	w.Spec.ContainerSpec.StopGracePeriod = &grace
	w.Spec.ContainerSpec.Mounts = []mount.Mount{{Type: mount.TypeVolume, Source: "data", Target: "/d"}}
}

func mounting(m mount.Mount) change {
	return func(w *nodeapi.WantedTask) { w.Spec.ContainerSpec.Mounts = []mount.Mount{m} }
}

func ofService(id, name string) change {
	return func(w *nodeapi.WantedTask) { w.ServiceID, w.ServiceName = id, name }
}

func TestATaskWaitsForTheVolumeOfAStoppingOne(t *testing.T) {
	removed := func(w *nodeapi.WantedTask) { w.ServiceRemoved = true }
	balanced := func(w *nodeapi.WantedTask) { w.Desired, w.Stopping = cluster.StateRunning, true }
	wanted := func(w *nodeapi.WantedTask) { w.Desired = cluster.StateRunning }
	slot2 := func(w *nodeapi.WantedTask) { w.Slot = 2 }
	startsFirst := func(w *nodeapi.WantedTask) { w.StartsFirst = true }
	other, again := ofService("other", "other"), ofService("again", "web")
	bySlot := mounting(mount.Mount{Type: mount.TypeVolume, Source: "data{{.Task.Slot}}", Target: "/d"})
	readOnly := mounting(mount.Mount{Type: mount.TypeVolume, Source: "data", Target: "/d", ReadOnly: true})
	unnamed := mounting(mount.Mount{Type: mount.TypeVolume, Target: "/d"})
	bind := mounting(mount.Mount{Type: mount.TypeBind, Source: "/srv", Target: "/d"})
	for name, c := range map[string]struct {
		old, next []change
		shared    string // "" if the next task starts at once
	}{
		"update":                   {nil, nil, "volume data"},
		"still in load balancers":  {[]change{balanced}, nil, "volume data"},
		"removed service":          {[]change{removed}, []change{other}, "volume data"},
		"just removed":             {[]change{removed, wanted}, []change{other, startsFirst}, "volume data"},
		"template":                 {[]change{bySlot}, []change{bySlot}, "volume data1"},
		"one writes":               {nil, []change{readOnly}, "volume data"},
		"bind mount":               {[]change{bind, removed}, []change{bind, again}, "/srv"},
		"start-first":              {nil, []change{startsFirst}, ""},
		"another replica":          {nil, []change{slot2}, ""},
		"a service that shares it": {nil, []change{other}, ""},
		"another volume":           {[]change{bySlot, removed}, []change{bySlot, slot2, again}, ""},
		"the old one only reads":   {[]change{readOnly}, nil, ""},
		"both read":                {[]change{readOnly}, []change{readOnly}, ""},
		"unnamed":                  {[]change{unnamed}, []change{unnamed}, ""},
		"bind mount of another":    {[]change{bind, removed}, []change{bind, other}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, n *node) {
				n.rt.IgnoreStop()
				old := append([]change{database}, c.old...)
				n.assign(true, task("old", cluster.StateRunning, append(old, wanted)...))
				n.assign(false, task("next", cluster.StateRunning, append([]change{database}, c.next...)...),
					task("old", cluster.StateShutdown, old...))
				if c.shared != "" {
					why := "waits for task web.1.old to stop: it has " + c.shared
					n.is("next", cluster.StateReady, false, why)
					n.stop()
					n.boot()
					n.after(59 * time.Minute)
					n.is("next", cluster.StateReady, false, why)
					n.assign(false, task("old", cluster.StateShutdown, database))
					n.after(time.Hour)
				}
				n.is("next", cluster.StateRunning, true, "")
			})
		})
	}
}

func TestATaskThatManagersForgotKeepsItsVolumeOverARestart(t *testing.T) {
	bubble(t, func(t *testing.T, n *node) {
		n.rt.IgnoreStop()
		n.assign(true, task("old", cluster.StateRunning, database))
		n.assign(true, task("next", cluster.StateRunning, database, ofService("other", "other")))
		n.stop()
		n.boot()
		n.after(59 * time.Minute)
		n.is("next", cluster.StateReady, false, "waits for task web.1.old to stop: it has volume data")
		n.after(time.Minute)
		n.is("next", cluster.StateRunning, true, "")
	})
}

func TestATaskThatWaitsForAVolumeCanBeStopped(t *testing.T) {
	bubble(t, func(t *testing.T, n *node) {
		n.rt.IgnoreStop()
		n.assign(true, task("old", cluster.StateRunning, database))
		n.assign(false, task("old", cluster.StateShutdown, database), task("next", cluster.StateRunning, database))
		n.assign(false, task("next", cluster.StateShutdown, database))
		n.is("next", cluster.StateShutdown, false, "")
	})
}
