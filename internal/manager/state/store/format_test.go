package store

import (
	"bytes"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
)

// newer changes an entry as if a newer skep had written it: it gives a field another name of the same
// length.
func (l *log) newer(field, by string, changes ...Change) error {
	l.t.Helper()
	b, err := l.Encode(Entry{At: t0, Changes: changes})
	if err != nil {
		l.t.Fatal(err)
	}
	if !bytes.Contains(b, []byte(field)) {
		l.t.Fatalf("no field %s", field)
	}
	e, err := l.Decode(bytes.ReplaceAll(b, []byte(field), []byte(by)))
	if err != nil {
		return err
	}
	return l.Apply(l.View().Index()+1, e)
}

// text returns a service in the form of the log and of snapshots.
func (l *log) text(id string) string {
	l.t.Helper()
	b, err := l.View().marshal(KindService, id, l.View().Service(id))
	if err != nil {
		l.t.Fatal(err)
	}
	return string(b)
}

func (l *log) again() *log {
	l.t.Helper()
	var b bytes.Buffer
	if err := l.Snapshot(&b); err != nil {
		l.t.Fatal(err)
	}
	out := newLog(l.t)
	if err := out.Restore(&b); err != nil {
		l.t.Fatal(err)
	}
	return out
}

func atFormat(t *testing.T, format uint32) *log {
	l := newLog(t)
	l.do(PutCluster(&cluster.Cluster{ID: "c", Format: format}))
	return l
}

func hosted(hostname string) *cluster.Service {
	s := service("s1", "web", "a:1")
	s.Spec.TaskTemplate.ContainerSpec.Hostname = hostname
	return s
}

// TestUnknownFieldsArePreserved checks that a manager preserves an unknown field when it writes the
// object, also after a snapshot.
func TestUnknownFieldsArePreserved(t *testing.T) {
	l := atFormat(t, Format)
	s := hosted("one")
	s.RegistryAuth = "new"
	if err := l.newer(`"Hostname"`, `"Hostnamf"`, Services.Create(s)); err != nil {
		t.Fatal(err)
	}
	if err := l.newer(`"RegistryAuth"`, `"RegistryAutj"`, Services.Update(l.View().Service("s1"))); err != nil {
		t.Fatal(err)
	}
	for name, l := range map[string]*log{"in the log": l, "from a snapshot": l.again()} {
		before := l.View().Service("s1")
		n := *before
		n.VIPs = []cluster.VIP{{NetworkID: "net"}} // a loop's write
		l.do(Services.Update(&n))
		if s := l.View().Service("s1"); s.SpecVersion != before.SpecVersion {
			t.Errorf("%s: a loop's write made a new version of the spec", name)
		}
		spec := *n.Spec
		n = *l.View().Service("s1")
		n.Spec = &spec // a user's write of the same spec
		l.do(Services.Update(&n))
		if s := l.View().Service("s1"); s.SpecVersion != before.SpecVersion {
			t.Errorf("%s: the same spec again is a new version", name)
		}
		spec.Labels = map[string]string{"a": "b"} // a user's write of another spec
		n = *l.View().Service("s1")
		changed := spec
		n.Spec = &changed
		l.do(Services.Update(&n))
		if s := l.View().Service("s1"); s.SpecVersion == before.SpecVersion {
			t.Errorf("%s: a changed spec did not get a new version", name)
		}
		for _, want := range []string{`"RegistryAutj":"new"`, `"Hostnamf":"one"`, `"a":"b"`} {
			if got := l.again().text("s1"); !strings.Contains(got, want) {
				t.Errorf("%s: %s is gone from %s", name, want, got)
			}
		}
	}
}

// TestSpecsAreComparedAsTheyAreLogged checks that specs which differ in the log differ for all managers,
// once the format requires that comparison.
func TestSpecsAreComparedAsTheyAreLogged(t *testing.T) {
	for format, want := range map[uint32]uint64{InitialFormat: 2, 10: 3, Format: 3} {
		l := atFormat(t, format)
		if err := l.newer(`"Hostname"`, `"Hostnamf"`, Services.Create(hosted("one"))); err != nil {
			t.Fatal(err)
		}
		n := hosted("two")
		n.Version = 2
		if err := l.newer(`"Hostname"`, `"Hostnamf"`, Services.Update(n)); err != nil {
			t.Fatal(err)
		}
		if got := l.View().Service("s1").SpecVersion; got != want {
			t.Errorf("format %d: spec version %d, want %d", format, got, want)
		}
	}
}

// TestUnpreservableDataIsRefused checks that data which this version would apply differently from a newer
// one is refused.
func TestUnpreservableDataIsRefused(t *testing.T) {
	l := atFormat(t, 0)
	for what, c := range map[string]Change{
		"an operation": {Op: 9, Kind: KindTask, ID: "t"},
		"a noun":       {Op: OpDelete, Kind: kindLimit - 1, ID: "x"},
		"a format":     PutCluster(&cluster.Cluster{ID: "c", Format: Format + 1}),
	} {
		b, err := l.Encode(Entry{Changes: []Change{c}})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := l.Decode(b); err == nil {
			t.Errorf("an unknown %s was decoded, want an error", what)
		}
	}
	type newerTask struct {
		wireTask
		More string `cbor:"99,keyasint"`
	}
	type change struct {
		Op   Op        `cbor:"1,keyasint,omitempty"`
		Kind Kind      `cbor:"2,keyasint,omitempty"`
		ID   packedID  `cbor:"3,keyasint"`
		Task newerTask `cbor:"5,keyasint,omitempty"`
	}
	type entry struct {
		_       struct{} `cbor:",toarray"`
		At      int64
		Changes []change
	}
	b, err := encMode.Marshal(entry{Changes: []change{{OpCreate, KindTask, "t", newerTask{More: "x"}}}})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := l.Decode(append([]byte{entryFormat}, b...)); err == nil {
		t.Error("an unknown task field was ignored, want an error")
	}
}

func TestTheFormatOnlyRises(t *testing.T) {
	l := atFormat(t, Format)
	c := *l.View().Cluster()
	c.Format, c.Spec = InitialFormat, &swarm.Spec{}
	l.do(PutCluster(&c))
	if got := l.again().View().Format(); got != Format {
		t.Errorf("format %d, want %d", got, Format)
	}
}

// TestAssignedResourcesArePreserved checks that the node's resources assigned to a task are in the log and
// in snapshots, and that loops preserve them when they write the task.
func TestAssignedResourcesArePreserved(t *testing.T) {
	l := atFormat(t, Format)
	given := []swarm.GenericResource{
		{NamedResourceSpec: &swarm.NamedGenericResource{Kind: "gpu", Value: "u1"}},
		{DiscreteResourceSpec: &swarm.DiscreteGenericResource{Kind: "ssd", Value: 3}},
	}
	l.do(Services.Create(hosted("one")))
	l.do(CreateTask(&cluster.Task{ID: "t1", ServiceID: "s1", SpecVersion: l.View().Service("s1").SpecVersion, Slot: 1, Desired: cluster.StateRunning, Generic: given, Volumes: []string{"v1", "v2"}}))
	c := *l.View().Task("t1")
	c.Desired = cluster.StateShutdown
	l.do(UpdateTask(&c))
	for name, l := range map[string]*log{"in the log": l, "from a snapshot": l.again()} {
		if d := cmp.Diff(given, l.View().Task("t1").Generic); d != "" {
			t.Errorf("%s: %s", name, d)
		}
		if d := cmp.Diff([]string{"v1", "v2"}, l.View().Task("t1").Volumes); d != "" {
			t.Errorf("%s: %s", name, d)
		}
	}
}
