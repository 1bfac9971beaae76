package revisions

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/plan"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/gateways"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes/volumetest"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// scene is the input of one step. Revision 1 of the stack shop has served with the image web:1, and revision 2 brings
// web:2. A case changes the fields, which step then writes to the store.
type scene struct {
	*volumetest.Swarm
	facts

	// wanted are the services of revision 2, and live those that exist.
	wanted, live []swarm.ServiceSpec
	first, r     cluster.Revision
	// elapsed is the time since r has entered its phase.
	elapsed time.Duration
}

const web, db = "shop_web", "shop_db"

// spec returns that of a service of the stack. Its labels are KEY=VALUE.
func spec(name, image string, more ...string) swarm.ServiceSpec {
	s := swarm.ServiceSpec{
		Annotations:  swarm.Annotations{Name: name, Labels: map[string]string{cluster.LabelStack: "shop"}},
		Mode:         swarm.ServiceMode{Replicated: &swarm.ReplicatedService{Replicas: new(uint64(1))}},
		TaskTemplate: swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{Image: image}},
	}
	for _, label := range more {
		key, value, _ := strings.Cut(label, "=")
		s.Labels[key] = value
	}

	return s
}

func site(image string) swarm.ServiceSpec {
	return spec(web, image, labels.HTTPHost+"=shop.test", labels.HTTPPort+"=80")
}

// newScene returns the scene of a revision that has reached a phase without trouble.
func newScene(t *testing.T, phase cluster.Phase) *scene {
	s := &scene{Swarm: volumetest.New(t, "a")}
	s.AddService(cluster.GatewayService, 0, nil, labels.Gateway+"=true")

	s.wanted, s.live = []swarm.ServiceSpec{site("web:2")}, []swarm.ServiceSpec{site("web:1")}
	s.first = cluster.Revision{Stack: "shop", Cause: cluster.ByHand, ConfigID: "1"}
	s.first.Applied, s.first.Phase = true, cluster.Served
	s.r = cluster.Revision{Stack: "shop", Cause: cluster.ByHand, ConfigID: "2", Order: &cluster.Order{}, Phase: phase}
	s.services = map[string]serviceStatus{}
	s.since, s.active = time.Now(), time.Now()
	if phase == cluster.Waiting {
		return s
	}

	s.r.Order.Planned = true
	s.r.Writes = []cluster.ServiceWrite{{Verb: string(skepapi.Update), Name: web, ID: web}}
	switch phase {
	case cluster.BackingUp, cluster.Preparing, cluster.Fetching, cluster.Restoring:
		return s
	}

	s.r.Applied, s.r.Order.Fallback = true, 1
	s.r.Order.Before = map[string]cluster.FormerService{web: {Image: "web", Grade: int(gateways.Broken)}}
	if phase == cluster.Checking || phase == cluster.Monitoring {
		s.written(serviceStatus{serves: true, ready: true})
	}

	return s
}

// written lets the revision have written the site, which then has a status.
func (s *scene) written(status serviceStatus) {
	s.live[0], s.r.Writes[0].Done = s.wanted[0], true
	s.services[web] = status
}

// withHook gives the site a migration, and a PostgreSQL that it uses.
func (s *scene) withHook() {
	s.wanted[0].Labels[labels.HookPre] = "migrate"
	s.wanted[0].TaskTemplate.ContainerSpec.Env = []string{"DATABASE_URL=postgres://app@db/app"}
	s.r.Migrates = true

	server := spec(db, "postgres")
	server.TaskTemplate.ContainerSpec.Mounts = volumetest.Mounts("shop_data").Mounts
	s.wanted, s.live = append(s.wanted, server), append(s.live, server)
	s.services[db] = serviceStatus{serves: true, ready: true}

	volume := volumetest.Volume("shop_data", "a", "a")
	volume.Kept, volume.Service = true, db
	volume.Copies[0].Database = "PostgreSQL"
	s.Write(store.PutVolume(volume))
}

// store writes the fields of the scene.
func (s *scene) store(t *testing.T) {
	for number, specs := range map[int][]swarm.ServiceSpec{1: {site("web:1")}, 2: s.wanted} {
		content := revision.Content{Number: number, Stack: &compose.Stack{Name: "shop"}}
		for _, x := range specs {
			service := compose.Service{Name: strings.TrimPrefix(x.Name, "shop_"), Spec: x}
			content.Stack.Services = append(content.Stack.Services, service)
		}

		config, err := content.Spec()
		if err != nil {
			t.Fatal(err)
		}
		s.Write(store.Configs.Create(&cluster.Config{ID: strconv.Itoa(number), Spec: &config}))
	}

	for _, x := range s.live {
		s.Write(store.Services.Create(&cluster.Service{ID: x.Name, Spec: &x}))
	}

	if s.r.Phase == cluster.Monitoring {
		watched := cluster.WatchedService{Version: slot.VersionOf(&s.wanted[0]), Baseline: requests(1000, 0)}
		s.r.Order.Watched, s.r.Order.CalmSince = map[string]cluster.WatchedService{web: watched}, time.Now()
	}
	for _, r := range []cluster.Revision{s.first, s.r} {
		phase := r.Phase
		r.Phase, r.Steps = "", []cluster.PhaseStep{{Phase: cluster.Waiting, At: time.Now()}}
		s.AddRevision(r, phase)
	}
}

func requests(all, failed uint64) cluster.RequestCounts {
	return cluster.RequestCounts{Requests: all, Failed: failed, Served: all - failed}
}

// noSettings is the record of a stack that has nothing but revisions.
type noSettings struct{ Records }

func (noSettings) HostNameObstacle(store.View, *cluster.Stack, *cluster.ClientRights) plan.Obstacle {
	return func(labels.HostPath) string { return "" }
}

// step runs advance, and describes the revision and the operations afterwards.
func (s *scene) step() (string, []store.Change) {
	api := &API{Config: Config{Records: noSettings{}}}
	l := NewLedger(time.Now().Add(s.elapsed), s.View(), "shop")
	before := l.History.Current()

	f := s.facts
	f.services = maps.Clone(f.services)
	f.state = func() *plan.State { return api.stateFor(l, before) }
	if config := store.Configs.Get(l.View, before.ConfigID); config != nil {
		f.content = api.contents.get(config)
	}
	operations := advance(l, f)

	r := l.History.Get(2)
	words := []string{string(r.Phase)}
	if r.Failure != nil {
		words[0] += " " + string(r.Failure.Code)
	}
	if r.Failure != nil && r.Failure.Stays != "" {
		words = append(words, "stays "+string(r.Failure.Stays))
	}
	if r.RolledBackBy != 0 {
		words = append(words, fmt.Sprint("back to ", l.History.Get(r.RolledBackBy).BackTo))
	}
	if r.Waits != "" {
		words = append(words, "waits for "+r.Waits)
	}
	for _, op := range operations {
		words = append(words, describeOperation(op))
	}

	return strings.Join(slices.Concat(words, r.Warnings, r.Remarks), "; "), l.Changes()
}

func describeOperation(op operation) string {
	switch op := op.(type) {
	case applyStep:
		return string(op.Verb) + " " + op.Name
	case backUp:
		return "back up " + op.service
	case checkSite:
		return "check " + op.Name
	}

	return reflect.TypeOf(op).Name()
}
