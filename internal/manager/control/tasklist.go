package control

import (
	"bytes"
	"context"
	"encoding/json"
	"slices"
	"strconv"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/calls"
	"github.com/skep-dev/skep/internal/manager/store"
)

// A list can contain all tasks of a swarm. Specs and networks, which many tasks share, are encoded
// once for each list. The other fields are encoded without reflection. The result is the same as
// that of encoding/json.

// ListJSON returns the result of List as JSON.
func (a *Tasks) ListJSON(ctx context.Context, f Filters) (json.RawMessage, error) {
	list, err := calls.Ask(ctx, a.calls, "tasks", listReq{f}, a.listJSON)
	if string(list) == "null" { // leaders of earlier versions return null for an empty list
		list = json.RawMessage("[]")
	}
	return list, err
}

func (a *Tasks) listJSON(_ context.Context, r listReq) (json.RawMessage, error) {
	v := a.store.View()
	tasks, err := findTasks(v, r.Filters)
	if err != nil {
		return nil, err
	}
	l := taskLister{v: v, taken: takenOn(v), specs: map[specOf]json.RawMessage{}, networks: map[string]json.RawMessage{}}
	out := []byte{'['}
	for i, t := range tasks {
		if i == 100 { // estimate the length of the rest
			out = slices.Grow(out, len(out)/i*(len(tasks)-i)*9/8)
		}
		if i > 0 {
			out = append(out, ',')
		}
		if out, err = l.append(out, t); err != nil {
			return nil, err
		}
	}
	return append(out, ']'), nil
}

// specOf identifies a version of a service's spec.
type specOf struct {
	service string
	version uint64
}

// taskLister has the encoded parts that tasks of a list share.
type taskLister struct {
	v        store.View
	taken    takenPorts
	specs    map[specOf]json.RawMessage
	networks map[string]json.RawMessage // attachments without addresses; nil for deleted networks
}

func (l *taskLister) append(b []byte, t *cluster.Task) ([]byte, error) {
	key := specOf{t.ServiceID, t.SpecVersion}
	spec, known := l.specs[key]
	if !known {
		var err error
		if spec, err = plainJSON(taskSpec(l.v, t)); err != nil {
			return nil, err
		}
		l.specs[key] = spec
	}
	var networks []byte
	for _, at := range t.Networks {
		n, err := l.network(at)
		if err != nil {
			return nil, err
		}
		if n != nil {
			networks = append(append(networks, ','), n...)
		}
	}
	if networks != nil {
		networks[0] = '['
		networks = append(networks, ']')
	}
	own := ownOfTask(l.v, t)
	own.Status.Err = l.taken.orErr(l.v, t)
	return appendTask(b, &own, spec, networks)
}

func (l *taskLister) network(at cluster.Attachment) (json.RawMessage, error) {
	n := l.v.Network(at.NetworkID)
	if n == nil {
		return nil, nil
	}
	out, known := l.networks[at.NetworkID]
	if !known {
		var err error
		if out, err = plainJSON(swarm.NetworkAttachment{Network: swarmNetworkAPI(n)}); err != nil {
			return nil, err
		}
		l.networks[at.NetworkID] = out
	}
	if !at.Addr.IsValid() {
		return out, nil
	}
	out = append(slices.Clip(out[:len(out)-1]), `,"Addresses":["`...)
	return append(inSubnet(n, at.Addr).AppendTo(out), `"]}`...), nil
}

// plainJSON encodes v without escaping HTML, as in all answers of the API.
func plainJSON(v any) (json.RawMessage, error) {
	var buf bytes.Buffer
	enc := json.NewEncoder(&buf)
	enc.SetEscapeHTML(false)
	err := enc.Encode(v)
	return bytes.TrimSuffix(buf.Bytes(), []byte("\n")), err
}

// jsonWriter appends the fields of an object. It keeps the first error.
type jsonWriter struct {
	b   []byte
	err error
}

// appendTask appends a task with its spec and its list of networks, which may be nil.
func appendTask(b []byte, t *swarm.Task, spec, networks json.RawMessage) ([]byte, error) {
	w := jsonWriter{b: b}
	w.raw(`{"ID":`).text(t.ID)
	w.version(`,"Version":`, t.Version)
	w.raw(`,"CreatedAt":`).time(t.CreatedAt)
	w.raw(`,"UpdatedAt":`).time(t.UpdatedAt)
	w.some(`,"Name":`, t.Name)
	w.raw(`,"Labels":`).labels(t.Labels)
	w.raw(`,"Spec":`).b = append(w.b, spec...)
	w.some(`,"ServiceID":`, t.ServiceID)
	if t.Slot != 0 {
		w.raw(`,"Slot":`).number(t.Slot)
	}
	w.some(`,"NodeID":`, t.NodeID)
	w.status(&t.Status)
	w.some(`,"DesiredState":`, string(t.DesiredState))
	if len(networks) > 0 {
		w.raw(`,"NetworksAttachments":`).b = append(w.b, networks...)
	}
	if len(t.GenericResources) > 0 {
		w.raw(`,"GenericResources":`).any(t.GenericResources)
	}
	if t.JobIteration != nil {
		w.version(`,"JobIteration":`, *t.JobIteration)
	}
	if w.raw(`,"Volumes":`); t.Volumes == nil {
		w.raw(`null`)
	} else {
		w.any(t.Volumes)
	}
	return append(w.b, '}'), w.err
}

func (w *jsonWriter) status(s *swarm.TaskStatus) {
	w.raw(`,"Status":{"Timestamp":`).time(s.Timestamp)
	w.some(`,"State":`, string(s.State))
	w.some(`,"Message":`, s.Message)
	w.some(`,"Err":`, s.Err)
	if c := s.ContainerStatus; c != nil {
		w.raw(`,"ContainerStatus":{"ContainerID":`).text(c.ContainerID)
		w.raw(`,"PID":`).number(c.PID)
		w.raw(`,"ExitCode":`).number(c.ExitCode)
		w.raw(`}`)
	}
	w.raw(`,"PortStatus":{`)
	if len(s.PortStatus.Ports) > 0 {
		w.raw(`"Ports":`).any(s.PortStatus.Ports)
	}
	w.raw(`}}`)
}

func (w *jsonWriter) raw(s string) *jsonWriter {
	w.b = append(w.b, s...)
	return w
}

// some writes a string field, unless it is empty.
func (w *jsonWriter) some(key, s string) {
	if s != "" {
		w.raw(key).text(s)
	}
}

func (w *jsonWriter) text(s string) {
	for i := range len(s) {
		if c := s[i]; c < ' ' || c > '~' || c == '"' || c == '\\' {
			w.any(s)
			return
		}
	}
	w.raw(`"`).raw(s).raw(`"`)
}

func (w *jsonWriter) number(n int) { w.b = strconv.AppendInt(w.b, int64(n), 10) }

func (w *jsonWriter) version(key string, v swarm.Version) {
	w.raw(key).raw(`{`)
	if v.Index != 0 {
		w.raw(`"Index":`).b = strconv.AppendUint(w.b, v.Index, 10)
	}
	w.raw(`}`)
}

func (w *jsonWriter) time(t time.Time) {
	w.b = append(t.AppendFormat(append(w.b, '"'), time.RFC3339Nano), '"')
}

func (w *jsonWriter) labels(l map[string]string) {
	if l != nil && len(l) == 0 {
		w.raw(`{}`)
		return
	}
	w.any(l)
}

// any writes other values with encoding/json.
func (w *jsonWriter) any(v any) {
	b, err := plainJSON(v)
	if err != nil && w.err == nil {
		w.err = err
	}
	w.b = append(w.b, b...)
}
