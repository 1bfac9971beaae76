package migrations

import (
	"bytes"
	"encoding/json"
	"reflect"
)

// eachElement stands for all elements of a list in the path of editJSON.
const eachElement = "[]"

// editJSON applies edit to the values at a path of fields. It returns data itself if there is no such value of the type
// T, or if edit changes none.
func editJSON[T any](data json.RawMessage, path []string, edit func(T) T) json.RawMessage {
	var edited any

	switch {
	case len(path) == 0:
		var old T
		if json.Unmarshal(data, &old) != nil {
			return data
		}
		if edited = edit(old); reflect.DeepEqual(edited, old) {
			return data
		}

	case path[0] == eachElement:
		var list []json.RawMessage
		if json.Unmarshal(data, &list) != nil {
			return data
		}
		changed := false
		for i, old := range list {
			list[i] = editJSON(old, path[1:], edit)
			changed = changed || !bytes.Equal(list[i], old)
		}
		if !changed {
			return data
		}
		edited = list

	default:
		var object map[string]json.RawMessage
		if json.Unmarshal(data, &object) != nil {
			return data
		}
		field := editJSON(object[path[0]], path[1:], edit)
		if bytes.Equal(field, object[path[0]]) {
			return data
		}
		object[path[0]] = field
		edited = object
	}

	out, err := json.Marshal(edited)
	if err != nil {
		return data // it was made from parsed JSON
	}

	return out
}

// decoded returns the value in data, or as much of it as can be read.
func decoded[T any](data json.RawMessage) (value T) {
	_ = json.Unmarshal(data, &value)
	return value
}

// fieldOf returns a field of a JSON object, or nil.
func fieldOf(data json.RawMessage, name string) json.RawMessage {
	return decoded[map[string]json.RawMessage](data)[name]
}

// withField returns a JSON object in which a field has a value, and all others are as in data. data may be empty.
func withField(data json.RawMessage, name string, value any) json.RawMessage {
	object := map[string]any{}
	for other, raw := range decoded[map[string]json.RawMessage](data) {
		object[other] = raw
	}
	object[name] = value

	out, err := json.Marshal(object)
	if err != nil {
		return data // callers pass plain data
	}

	return out
}
