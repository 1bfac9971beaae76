package store

import (
	"bytes"
	"encoding/json"
)

// Equal reports whether two values would be stored alike.
func Equal(a, b any) bool {
	x, errA := json.Marshal(a)
	y, errB := json.Marshal(b)

	return errA == nil && errB == nil && bytes.Equal(x, y)
}
