package control

import (
	"bytes"
	"context"
	"encoding/json"
	"net/netip"

	jsonv2 "github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"
	jsonv1 "github.com/go-json-experiment/json/v1"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// ListJSON returns the result of List as JSON. A list can contain all tasks of a swarm, so the specs and networks that
// they share are encoded only once.
func (a *Tasks) ListJSON(ctx context.Context, f Filters) (json.RawMessage, error) {
	return calls.Ask(ctx, a.calls, "tasks", listReq{f}, a.listJSON)
}

// apiJSON encodes like encoding/json without escaping HTML, as in all answers of the API.
var apiJSON = jsonv2.JoinOptions(jsonv1.DefaultOptionsV1(), jsontext.EscapeForHTML(false))

func (a *Tasks) listJSON(_ context.Context, r listReq) (json.RawMessage, error) {
	v := a.store.View()
	tasks, err := findTasks(v, r.Filters)
	if err != nil {
		return nil, err
	}
	l := taskLister{v: v, conflicts: findTakenPorts(v), specs: map[specKey]sharedSpec{}, networks: map[string]jsontext.Value{}}
	var out bytes.Buffer
	enc := jsontext.NewEncoder(&out, apiJSON)
	if err := enc.WriteToken(jsontext.BeginArray); err != nil {
		return nil, err
	}
	var entry taskEntry // one allocation for all tasks
	for _, t := range tasks {
		if entry, err = l.entry(t); err != nil {
			return nil, err
		}
		if err := jsonv2.MarshalEncode(enc, &entry); err != nil {
			return nil, err
		}
	}
	err = enc.WriteToken(jsontext.EndArray)
	return bytes.TrimSuffix(out.Bytes(), []byte("\n")), err
}

// taskEntry is a swarm.Task whose shared parts are already encoded. Its fields hide those of the same name.
type taskEntry struct {
	swarm.Task
	Spec                jsontext.Value
	NetworksAttachments []attachmentEntry `json:",omitempty"`
}

// attachmentEntry is a swarm.NetworkAttachment whose network is already encoded.
type attachmentEntry struct {
	Network   jsontext.Value
	Addresses []netip.Prefix `json:",omitempty"`
}

// specKey identifies a version of a service's spec.
type specKey struct {
	service string
	version uint64
}

// sharedSpec is what all tasks of one version of a spec show.
type sharedSpec struct {
	encoded jsontext.Value
	masks   string
}

// taskLister has the encoded parts that the tasks of a list share.
type taskLister struct {
	v         store.View
	conflicts takenPorts
	specs     map[specKey]sharedSpec
	networks  map[string]jsontext.Value // by id
}

// entry returns what showTask returns, for the list.
func (l *taskLister) entry(t *cluster.Task) (e taskEntry, err error) {
	key := specKey{t.ServiceID, t.SpecVersion}
	spec, known := l.specs[key]
	if !known {
		if spec.encoded, err = jsonv2.Marshal(taskSpec(l.v, t), apiJSON); err != nil {
			return e, err
		}
		spec.masks = masksOf(l.v, t)
		l.specs[key] = spec
	}

	e = taskEntry{Task: bareTaskAPI(l.v, t, spec.masks), Spec: spec.encoded}
	e.Status.Err = l.conflicts.taskErr(l.v, t)
	for _, at := range t.Networks {
		n := l.v.Network(at.NetworkID)
		if n == nil {
			continue
		}
		if l.networks[n.ID] == nil {
			if l.networks[n.ID], err = jsonv2.Marshal(swarmNetworkAPI(n), apiJSON); err != nil {
				return e, err
			}
		}
		attachment := attachmentEntry{Network: l.networks[n.ID]}
		if at.Addr.IsValid() {
			attachment.Addresses = []netip.Prefix{inSubnet(n, at.Addr)}
		}
		e.NetworksAttachments = append(e.NetworksAttachments, attachment)
	}
	return e, nil
}
