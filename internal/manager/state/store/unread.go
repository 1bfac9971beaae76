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

// setUnknownFields replaces the unknown fields of an object.
func (x *tx) setUnknownFields(k Kind, id string, fields json.RawMessage) {
	switch u := (unread{k, id, fields}); {
	case fields != nil:
		x.unread.put(x.gen, u)
	case x.unread.bt.Len() > 0:
		x.unread.del(x.gen, u)
	}
}

// withUnknownFields returns the JSON of an object with its unknown fields.
func (t *tables) withUnknownFields(k Kind, id string, b []byte) ([]byte, error) {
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
	var object, knownObject map[string]json.RawMessage
	if parse(b, &object) && parse(known, &knownObject) {
		for name, field := range object {
			if knownObject[name] != nil {
				field = without(field, knownObject[name])
			}
			if object[name] = field; field == nil {
				delete(object, name)
			}
		}
		return asJSON(object, len(object) > 0)
	}
	var list, knownList []json.RawMessage
	if !parse(b, &list) || !parse(known, &knownList) || len(list) != len(knownList) {
		return nil
	}
	found := false
	for i := range list {
		list[i] = without(list[i], knownList[i])
		found = found || list[i] != nil
	}
	return asJSON(list, found)
}

// with adds unknown fields to b. fields is the result of the function without for was, an earlier version of b.
// Elements of lists are matched by their known fields. Parts of b that have no unknown fields stay the same byte by
// byte.
func with(b, was, fields json.RawMessage) json.RawMessage {
	var object, oldObject, add map[string]json.RawMessage
	changed := false
	if parse(b, &object) && parse(was, &oldObject) && parse(fields, &add) {
		for name, field := range add {
			if object[name] != nil && oldObject[name] != nil {
				field = with(object[name], oldObject[name], field)
			} else if object[name] != nil || oldObject[name] != nil {
				continue // the field is known now, or its object is gone
			}
			changed = changed || !bytes.Equal(object[name], field)
			object[name] = field
		}
		if changed {
			return asJSON(object, true)
		}
		return b
	}
	var list, oldList, addList []json.RawMessage
	if !parse(b, &list) || !parse(was, &oldList) || !parse(fields, &addList) || len(addList) != len(oldList) {
		return b
	}
	for i := range list {
		at := slices.IndexFunc(oldList, func(old json.RawMessage) bool { return bytes.Equal(old, list[i]) })
		if at >= 0 && !bytes.Equal(addList[at], null) {
			list[i], changed = with(list[i], oldList[at], addList[at]), true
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

// asJSON encodes v, or returns nil if nonEmpty is false.
func asJSON(v any, nonEmpty bool) json.RawMessage {
	if !nonEmpty {
		return nil
	}
	b, err := json.Marshal(v)
	if err != nil {
		return nil // it was made from parsed JSON
	}
	return b
}
