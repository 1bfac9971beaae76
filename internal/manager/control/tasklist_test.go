package control

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/netip"
	"reflect"
	"testing"
	"time"

	jsonv2 "github.com/go-json-experiment/json"
	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// fill sets every field of v, recursively, to a non-zero value.
func fill(v reflect.Value, depth int) {
	switch v.Kind() {
	case reflect.Struct:
		if at, is := v.Addr().Interface().(*time.Time); is {
			*at = time.Date(2026, 12, 23, 1, 2, 3, 450, time.UTC)
			return
		}
		for i := range v.NumField() {
			if v.Type().Field(i).IsExported() {
				fill(v.Field(i), depth)
			}
		}
	case reflect.Pointer:
		if depth > 0 {
			v.Set(reflect.New(v.Type().Elem()))
			fill(v.Elem(), depth-1)
		}
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 2, 2))
		fill(v.Index(0), depth)
	case reflect.Map:
		v.Set(reflect.MakeMap(v.Type()))
		if v.Type().Elem().Kind() == reflect.String {
			v.SetMapIndex(reflect.ValueOf("a<b").Convert(v.Type().Key()), reflect.ValueOf("c&d").Convert(v.Type().Elem()))
		}
	case reflect.String:
		v.SetString("a \"b\" <c> \\ ü \x01\x7f\u2028 " + fmt.Sprint(depth))
	case reflect.Int, reflect.Int64:
		v.SetInt(-7)
	case reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64:
		v.SetUint(7)
	case reflect.Bool:
		v.SetBool(true)
	}
}

// fields returns the JSON of each field of each object in a list. It leaves out only the order of these fields.
func fields(t *testing.T, list []byte) (objects []map[string]string) {
	t.Helper()
	var raw []map[string]json.RawMessage
	if err := json.Unmarshal(list, &raw); err != nil {
		t.Fatal(err)
	}
	for _, object := range raw {
		texts := map[string]string{}
		for name, value := range object {
			texts[name] = string(value)
		}
		objects = append(objects, texts)
	}
	return objects
}

// plainJSON encodes v as the API encodes its other answers.
func plainJSON(t *testing.T, v any) []byte {
	t.Helper()
	var buf bytes.Buffer
	enc := json.NewEncoder(&buf)
	enc.SetEscapeHTML(false)
	if err := enc.Encode(v); err != nil {
		t.Fatal(err)
	}
	return buf.Bytes()
}

// This also fails if a later version of the API's types adds a field to attachments.
func TestTasksAreWrittenAsEncodingJSONDoes(t *testing.T) {
	encode := func(v any) []byte {
		b, err := jsonv2.Marshal(v, apiJSON)
		if err != nil {
			t.Fatal(err)
		}
		return b
	}
	var full swarm.Task
	fill(reflect.ValueOf(&full).Elem(), 3)
	for _, task := range []swarm.Task{{}, full} {
		entry := taskEntry{Task: task, Spec: encode(task.Spec)}
		for _, at := range task.NetworksAttachments {
			entry.NetworksAttachments = append(entry.NetworksAttachments, attachmentEntry{encode(at.Network), at.Addresses})
		}
		if diff := cmp.Diff(fields(t, plainJSON(t, []swarm.Task{task})), fields(t, encode([]taskEntry{entry}))); diff != "" {
			t.Errorf("-encoding/json +taskEntry:\n%s", diff)
		}
	}
}

// someTasks creates services with tasks in every state that is shown differently.
func someTasks(t testing.TB, s *swarmOf, services, each int) {
	t.Helper()
	for _, n := range []string{"n1", "n2"} {
		spec := &swarm.NetworkSpec{Annotations: swarm.Annotations{Name: n}}
		s.propose(t, store.Networks.Create(&cluster.Network{ID: n, Spec: spec, VNI: 4097, Subnet: netip.MustParsePrefix("10.0.1.0/24")}))
	}
	for i := range services {
		spec := webSpec(fmt.Sprint("service", i))
		if i%2 == 1 {
			spec.Labels = map[string]string{labels.StackReferences: fmt.Sprint("masks", i)}
		}
		id := fmt.Sprint("s", i)
		s.propose(t, store.Services.Create(&cluster.Service{ID: id, Spec: &spec}))
		svc := s.store.View().Service(id)
		var changes []store.Change
		for j := range each {
			task := cluster.Task{ID: fmt.Sprintf("t%d-%d", i, j), ServiceID: id, SpecVersion: svc.SpecVersion, Slot: j + 1, Desired: cluster.StateRunning}
			task.Status = cluster.Status{State: cluster.StatePending, Message: "pending task scheduling", Err: "no <node>"}
			if j%2 == 1 {
				task.Networks = []cluster.Attachment{{NetworkID: "n1", Addr: netip.MustParseAddr("10.0.1.5")}, {NetworkID: "gone"}, {NetworkID: "n2"}}
				task.Status = cluster.Status{State: cluster.StateRunning, ContainerID: "c", PID: 3, Ports: []swarm.PortConfig{{TargetPort: 80}}}
			}
			changes = append(changes, store.CreateTask(&task))
		}
		s.propose(t, changes...)
	}
}

func TestAListOfTasksIsTheSameEverywhere(t *testing.T) {
	s := newSwarm(t)
	list := func(manager string, f Filters) string {
		t.Helper()
		b, err := s.apis[manager].Tasks.ListJSON(t.Context(), f)
		if err != nil {
			t.Fatal(err)
		}
		return string(b)
	}
	if got := list("m1", nil) + list("m2", nil); got != "[][]" {
		t.Errorf("no tasks: %s", got)
	}
	someTasks(t, s, 3, 4)
	for _, f := range []Filters{nil, {"service": {"service1": true}}, {"desired-state": {"shutdown": true}}} {
		for _, m := range []string{"m1", "m2"} { // m2 asks m1
			tasks, err := s.apis[m].Tasks.List(t.Context(), f)
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(fields(t, plainJSON(t, tasks)), fields(t, []byte(list(m, f)))); diff != "" {
				t.Errorf("%s %v: -List +ListJSON:\n%s", m, f, diff)
			}
		}
	}
}

func BenchmarkTaskList(b *testing.B) {
	s := newSwarm(b)
	someTasks(b, s, 1000, 10)
	b.ReportAllocs()
	for b.Loop() {
		if _, err := s.apis["m1"].Tasks.ListJSON(b.Context(), nil); err != nil {
			b.Fatal(err)
		}
	}
}
