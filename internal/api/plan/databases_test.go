package plan_test

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/plan"
	"github.com/skep-dev/skep/internal/api/plan/plantest"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
)

func TestWhichServicesKeepTheirNewerImage(t *testing.T) {
	const file = `{services: {web: {image: "web:$TAG"}, store: {image: "store:$TAG", environment: [TAG], volumes: ["%s"]}}, volumes: {data: {}}}`
	const running, crashed = swarm.TaskStateRunning, swarm.TaskStateFailed
	wiki, database := keptVolume("app_data", "store", ""), keptVolume("app_data", "store", "MySQL")

	for name, c := range map[string]struct {
		volume  skepapi.NodeVolume
		mount   string
		task    swarm.TaskState // of the newer image, or "" if none has started
		culprit string          // of an undo, or "" for a rollback by hand
		served  bool            // the newer revision has failed only its watch
		restore cluster.BackupKind
		keeps   bool
	}{
		"a healthy service with data":        {volume: wiki, task: running, culprit: "web", keeps: true},
		"with data in the image's VOLUME":    {volume: keptVolume("0123abcd", "store", ""), task: running, culprit: "web", keeps: true},
		"it has failed the revision":         {volume: wiki, task: running, culprit: "store"},
		"it crashes too":                     {volume: wiki, task: crashed, culprit: "web"},
		"it has not started":                 {volume: wiki, culprit: "web"},
		"it only reads":                      {volume: wiki, mount: "data:/d:ro", task: running, culprit: "web"},
		"it has no data":                     {volume: skepapi.NodeVolume{Name: "app_data"}, task: running, culprit: "web"},
		"a user asks for the older image":    {volume: wiki, task: running},
		"a database":                         {volume: database, task: running, culprit: "web", keeps: true},
		"a database that is the culprit":     {volume: database, task: running, culprit: "store", keeps: true},
		"a database that has never worked":   {volume: database, task: crashed, culprit: "store"},
		"a database that crashes later":      {volume: database, task: crashed, culprit: "store", served: true, keeps: true},
		"a database in a rollback":           {volume: database, task: running, keeps: true},
		"a database that gets its old files": {volume: database, task: running, restore: cluster.BackupVolumes},
		"a database that loads a dump":       {volume: database, task: running, restore: cluster.BackupDump, keeps: true},
	} {
		t.Run(name, func(t *testing.T) {
			s, text := plantest.New(), fmt.Sprintf(file, cmp.Or(c.mount, "data:/d"))
			deploy(t, s, text, false, "TAG=1")
			deploy(t, s, text, false, "TAG=2")
			s.Volumes = []skepapi.NodeVolume{c.volume}
			if c.task != "" {
				runTask(s, "store", c.task, time.Second)
			}
			if c.restore != "" {
				s.Restores = []cluster.Backup{{Kind: c.restore, Owner: "app_store"}}
			}

			p := planRollback(s, 1, cluster.OrderOptions{Data: c.restore != ""})
			if c.culprit != "" {
				if c.served {
					s.History.Live().Enter(cluster.Monitoring, s.Now)
				}
				p = planUndo(s, c.culprit)
			}
			s.Apply(t, p)

			want := "store:1"
			if c.keeps {
				want = "store:2"
			}
			store, web := s.Service("app_store").Spec.TaskTemplate.ContainerSpec, s.Service("app_web").Spec.TaskTemplate.ContainerSpec
			if store.Image != want || web.Image != "web:1" || !slices.Equal(store.Env, []string{"TAG=1"}) {
				t.Errorf("the images are %s and %s, with %v; want web:1 and %s, with TAG=1", web.Image, store.Image, store.Env, want)
			}
			if said := strings.Contains(fmt.Sprint(p.Exceptions), "app_store stays on its newer image (store:2)"); said != c.keeps {
				t.Errorf("the exceptions are %q", p.Exceptions)
			}
		})
	}
}

// planUndo fails the live revision, and plans the return of the services that it has written to the one before it.
func planUndo(s *plantest.Swarm, culprit string) *plan.Plan {
	failed := s.History.Live()
	failed.Fail(cluster.Failure{Service: "app_" + culprit}, s.Now)
	target := s.History.Get(failed.Number - 1)

	o := plan.Order{Content: s.Content(target.ConfigID), Cause: cluster.ByAutoRollback, BackTo: target.Number, Culprit: "app_" + culprit}
	o.Prune = true
	for _, w := range failed.Writes {
		o.Only = append(o.Only, w.Name)
	}
	return plan.New(o, &s.State)
}

func TestAnUndoChangesOnlyWhatTheFailedRevisionHasWritten(t *testing.T) {
	s := plantest.New()
	deploy(t, s, `services:
  web: {image: "web:1"}
  gone: {image: gone}
  scaled: {image: scaled}
  migrate: {image: "web:1", deploy: {mode: replicated-job}}`, false)
	deploy(t, s, `services:
  web: {image: "web:2"}
  added: {image: added}
  scaled: {image: scaled}
  migrate: {image: "web:2", deploy: {mode: replicated-job}}`, true)
	s.Service("app_scaled").Spec.Mode.Replicated.Replicas = new(uint64(5))
	s.Services = append(s.Services, swarm.Service{ID: "id", Meta: swarm.Meta{CreatedAt: s.Now}, Spec: stackOf(t, "services: {tool: {image: tool}}").Services[0].Spec})

	p := planUndo(s, "web")
	if got := brief(slices.Concat(p.Pending(false), p.Pending(true))); got != "remove added, create gone, update web" {
		t.Errorf("the steps are %q", got)
	}
	if p.Migrates() || !slices.Equal(p.Skipped, []string{"app_migrate"}) {
		t.Errorf("it migrates: %t, and skips %v", p.Migrates(), p.Skipped)
	}
}
