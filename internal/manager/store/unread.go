package store

import (
	"bytes"
	"encoding/json"
	"slices"

	jsonv2 "github.com/go-json-experiment/json"
	jsonv1 "github.com/go-json-experiment/json/v1"
)

// Objects may have fields that this version does not know, because a newer one has written them.
// They are kept beside the object and added again when this version writes it. They are deleted
// together with the object or list element that they belong to.

// unread has the unknown fields of an object.
type unread struct {
	kind   Kind
	id     string
	fields json.RawMessage
}

func lessUnread(a, b unread) bool {
	if a.kind != b.kind {
		return a.kind < b.kind
	}
	return a.id < b.id
}

// keep replaces the unknown fields of an object.
func (x *tx) keep(k Kind, id string, fields json.RawMessage) {
	switch u := (unread{k, id, fields}); {
	case fields != nil:
		x.unread.put(x.gen, u)
	case x.unread.bt.Len() > 0:
		x.unread.del(x.gen, u)
	}
}

// complete returns the JSON of an object with its unknown fields.
func (t *tables) complete(k Kind, id string, b []byte) ([]byte, error) {
	if t.unread.bt.Len() == 0 {
		return b, nil
	}
	u, found := t.unread.bt.Get(unread{kind: k, id: id})
	if !found {
		return b, nil
	}
	was := any(t.cluster)
	if k != KindCluster {
		was = t.byKind[k].object(id)
	}
	old, err := json.Marshal(was)
	if err != nil {
		return nil, err
	}
	return with(b, old, u.fields), nil
}

// strict decodes like encoding/json and faster, but stops at the first error and refuses unknown fields.
var strict = jsonv2.JoinOptions(jsonv1.DefaultOptionsV1(), jsonv1.ReportErrorsWithLegacySemantics(false), jsonv2.RejectUnknownMembers(true))

// unmarshal decodes an object and returns its unknown fields.
func unmarshal(b []byte, obj any) (json.RawMessage, error) {
	if jsonv2.Unmarshal(b, obj, strict) == nil {
		return nil, nil
	}
	if err := json.Unmarshal(b, obj); err != nil {
		return nil, err
	}
	known, err := json.Marshal(obj)
	if err != nil {
		return nil, err
	}
	return without(b, known), nil
}

// without returns the fields of b that are not in known, or nil.
func without(b, known json.RawMessage) json.RawMessage {
	var in, of map[string]json.RawMessage
	if parse(b, &in) && parse(known, &of) {
		for name, field := range in {
			if of[name] != nil {
				field = without(field, of[name])
			}
			if in[name] = field; field == nil {
				delete(in, name)
			}
		}
		return asJSON(in, len(in) > 0)
	}
	var list, ofList []json.RawMessage
	if !parse(b, &list) || !parse(known, &ofList) || len(list) != len(ofList) {
		return nil
	}
	any := false
	for i := range list {
		list[i] = without(list[i], ofList[i])
		any = any || list[i] != nil
	}
	return asJSON(list, any)
}

// with adds fields to b. without has returned them for was, an earlier version of b. Elements of
// lists are matched by their known fields. Parts of b without unknown fields stay the same byte by
// byte.
func with(b, was, fields json.RawMessage) json.RawMessage {
	var in, of, add map[string]json.RawMessage
	changed := false
	if parse(b, &in) && parse(was, &of) && parse(fields, &add) {
		for name, field := range add {
			if in[name] != nil && of[name] != nil {
				field = with(in[name], of[name], field)
			} else if in[name] != nil || of[name] != nil {
				continue // the field is known now, or its object is gone
			}
			changed = changed || !bytes.Equal(in[name], field)
			in[name] = field
		}
		if changed {
			return asJSON(in, true)
		}
		return b
	}
	var list, ofList, addList []json.RawMessage
	if !parse(b, &list) || !parse(was, &ofList) || !parse(fields, &addList) || len(addList) != len(ofList) {
		return b
	}
	for i := range list {
		at := slices.IndexFunc(ofList, func(old json.RawMessage) bool { return bytes.Equal(old, list[i]) })
		if at >= 0 && !bytes.Equal(addList[at], null) {
			list[i], changed = with(list[i], ofList[at], addList[at]), true
		}
	}
	if changed {
		return asJSON(list, true)
	}
	return b
}

var null = []byte("null")

// parse decodes an object or a list, if b is one.
func parse[T map[string]json.RawMessage | []json.RawMessage](b json.RawMessage, into *T) bool {
	return json.Unmarshal(b, into) == nil && *into != nil
}

func asJSON(v any, some bool) json.RawMessage {
	if !some {
		return nil
	}
	b, err := json.Marshal(v)
	if err != nil {
		return nil // it was made from parsed JSON
	}
	return b
}
