package migrations

import (
	"encoding/json"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// skepLabels returns labels from a list of NAME=VALUE with semicolons. The names lack "skep.".
func skepLabels(list string) map[string]string {
	all := map[string]string{}
	for label := range strings.SplitSeq(list, ";") {
		name, value, _ := strings.Cut(label, "=")
		all["skep."+name] = value
	}
	return all
}

func TestRenamedLabelsKeepTheirEffect(t *testing.T) {
	for old, want := range map[string]string{
		"backup=@daily;backup.pause=5s":                          "backup=@daily;backup.freeze-timeout=5s",
		"backup.pause=;backup.freeze-timeout=9s":                 "backup.freeze-timeout=9s",
		"schedule=@daily;schedule.zone=Asia/Tokyo":               "schedule=@daily;timezone=Asia/Tokyo",
		"schedule=@daily;schedule.zone=;timezone=UTC":            "schedule=@daily;timezone=UTC",
		"backup=@daily;schedule.zone=Asia/Tokyo":                 "backup=@daily",
		"schedule=@daily;schedule.zone=Asia/Tokyo;backup=@daily": "schedule=@daily;timezone=Asia/Tokyo;backup=CRON_TZ=UTC @daily",

		"schedule=@daily;schedule.zone=Asia/Tokyo;follow.window=02:00-03:00":     "schedule=@daily;timezone=Asia/Tokyo;follow.window=02:00-03:00 UTC",
		"schedule=@daily;schedule.zone=Asia/Tokyo;follow.window=02:00-03:00 CET": "schedule=@daily;timezone=Asia/Tokyo;follow.window=02:00-03:00 CET",
	} {
		got := newLabels(skepLabels(old))
		if !maps.Equal(got, skepLabels(want)) {
			t.Errorf("%s became %v", old, got)
		}
		if invalid := labels.Parse(got).Errs(labels.Service); len(invalid) > 0 {
			t.Errorf("%s: %v", old, invalid)
		}
	}
}

func TestRenamedLabelsAreConvertedWhereverTheyAreStored(t *testing.T) {
	spec := func(image string) *swarm.ServiceSpec {
		return &swarm.ServiceSpec{
			Annotations:  swarm.Annotations{Name: "job", Labels: skepLabels("schedule=@daily;schedule.zone=Asia/Tokyo;backup.pause=5s")},
			TaskTemplate: swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{Image: image}},
			Mode:         swarm.ServiceMode{ReplicatedJob: &swarm.ReplicatedJob{}},
		}
	}
	config := func(id, data string, configLabels map[string]string) store.Change {
		return store.Configs.Create(&cluster.Config{ID: id, Spec: &swarm.ConfigSpec{
			Annotations: swarm.Annotations{Name: id, Labels: configLabels}, Data: []byte(data),
		}})
	}
	const revision = `{"Later":12345678901234567890,"File":"skep.backup.pause: 5s","Texts":[{"Content":"skep.schedule.zone=UTC"}],` +
		`"Stack":{"Services":[{"Spec":{}},{"Spec":{"Labels":{"skep.backup.pause":"5s"}}}]}}`

	st := stateIn(t, formatOf13)
	write(t, st, store.Services.Create(&cluster.Service{ID: "job", Spec: spec("v1")}))
	write(t, st,
		store.Services.Update(&cluster.Service{
			ID: "job", Spec: spec("v2"), Previous: spec("v1"), Hook: &cluster.Hook{Next: spec("v3")}, JobIteration: 7,
		}),
		store.Stacks.Create(&cluster.Stack{Name: "shop", FormerHistory: cluster.FormerHistory{Open: encoded(t, fields{
			"Before": fields{"job": fields{"Spec": spec("v1")}, "new": fields{}},
			"Order":  fields{"Edit": cluster.ServiceEdit{Spec: *spec("v3")}},
		})}}),
		config("revision", revision, skepLabels("stack.revision=1")),
		config("damaged", "skep.backup.pause", skepLabels("stack.revision=2")),
		config("own", revision, nil),
	)
	oldVersion := st.View().Service("job").SpecVersion
	write(t, st, store.CreateTask(&cluster.Task{ID: "t", ServiceID: "job", SpecVersion: oldVersion, Iteration: 7, Desired: cluster.StateRunning}))

	ofLabels := table()[1:3] // a later migration replaces the former history
	if err := apply(ofLabels, st, time.Now()); err != nil {
		t.Fatal(err)
	}

	v := st.View()
	s := v.Service("job")
	objects, err := json.Marshal([]any{s, store.Stacks.Get(v, "shop")})
	if err != nil {
		t.Fatal(err)
	}
	converted := string(store.Configs.Get(v, "revision").Spec.Data)
	for _, text := range []string{string(objects), converted} {
		if strings.Contains(text, labels.OldScheduleZone) || strings.Contains(text, labels.OldBackupPause) {
			t.Errorf("an old label is left in %s", text)
		}
	}
	if n := strings.Count(string(objects), `"skep.timezone":"Asia/Tokyo"`); n != 5 {
		t.Errorf("%d of 5 specs have the new label: %s", n, objects)
	}
	if !strings.Contains(converted, `"Later":12345678901234567890`) || !strings.Contains(converted, `{"skep.backup.freeze-timeout":"5s"}`) {
		t.Errorf("the revision is %s", converted)
	}
	if string(store.Configs.Get(v, "own").Spec.Data) != revision {
		t.Error("a user's config was changed")
	}

	if task := v.Task("t"); task.SpecVersion != s.SpecVersion || task.Desired != cluster.StateRunning || v.SpecOf("job", oldVersion) != nil {
		t.Errorf("the task is %+v, and its service has the version %d", task, s.SpecVersion)
	}
	if s.JobIteration != 7 || s.Update != nil {
		t.Errorf("the job is in run %d, with the update %+v", s.JobIteration, s.Update)
	}

	if err := apply(ofLabels, st, time.Now()); err != nil || st.View().Index() != v.Index() {
		t.Errorf("a second run has written %d entries: %v", st.View().Index()-v.Index(), err)
	}
}
