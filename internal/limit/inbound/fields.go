package inbound

import (
	"reflect"
	"strings"

	"github.com/skep-dev/skep/internal/errs"
)

// Fields returns an error if a text or a list in message, a pointer to a struct, is too long.
// length limits strings and byte slices, count limits other slices and maps. It checks all exported
// fields, including nested ones, and its error names the field.
func Fields(message any, length, count int) error {
	tooLong := fields(reflect.ValueOf(message), length, count)
	if tooLong == nil {
		return nil
	}
	return errs.Invalidf("%s: %d %s are more than %d", strings.Join(tooLong.path, "."), tooLong.n, tooLong.unit, tooLong.most)
}

// tooLong describes a field that exceeds its limit.
type tooLong struct {
	path    []string
	n, most int
	unit    string
}

func fields(v reflect.Value, length, count int) *tooLong {
	switch v.Kind() {
	case reflect.Pointer, reflect.Interface:
		if !v.IsNil() {
			return fields(v.Elem(), length, count)
		}
	case reflect.String:
		return atMost(v.Len(), length, "bytes")
	case reflect.Slice:
		if v.Type().Elem().Kind() == reflect.Uint8 {
			return atMost(v.Len(), length, "bytes")
		}
		if l := atMost(v.Len(), count, "entries"); l != nil {
			return l
		}
		for i := range v.Len() {
			if l := fields(v.Index(i), length, count); l != nil {
				return l
			}
		}
	case reflect.Map:
		if l := atMost(v.Len(), count, "entries"); l != nil {
			return l
		}
		for it := v.MapRange(); it.Next(); {
			if l := fields(it.Key(), length, count); l != nil {
				return l
			}
			if l := fields(it.Value(), length, count); l != nil {
				return l
			}
		}
	case reflect.Struct:
		return fieldsOf(v, length, count)
	}
	return nil
}

func fieldsOf(v reflect.Value, length, count int) *tooLong {
	for i := range v.NumField() {
		f := v.Type().Field(i)
		if !f.IsExported() {
			continue // no decoder writes to it
		}
		if l := fields(v.Field(i), length, count); l != nil {
			l.path = append([]string{f.Name}, l.path...)
			return l
		}
	}
	return nil
}

func atMost(n, most int, unit string) *tooLong {
	if n <= most {
		return nil
	}
	return &tooLong{n: n, most: most, unit: unit}
}
