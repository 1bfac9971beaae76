package store

import (
	"encoding"
	"encoding/json"
	"math/rand/v2"
	"net/netip"
	"reflect"
	"testing"
	"time"

	jsonv2 "github.com/go-json-experiment/json"
	"github.com/moby/moby/api/types/network"
)

// fill sets v to a random value in which some parts are zero.
func fill(r *rand.Rand, v reflect.Value) {
	if !v.CanSet() || r.IntN(6) == 0 {
		return
	}
	switch p := v.Addr().Interface().(type) {
	case *time.Time:
		*p = time.Unix(r.Int64N(1<<32), r.Int64N(1e9)).In(time.FixedZone("", 3600*r.IntN(3)))
	case *netip.Addr:
		*p = netip.AddrFrom4([4]byte{10, 0, 0, byte(r.Uint())})
	case *netip.Prefix:
		*p = netip.MustParsePrefix("fd00::/64")
	case *network.HardwareAddr:
		*p = network.HardwareAddr{2, 0, 0, 0, 0, byte(r.Uint())}
	case json.Unmarshaler, encoding.TextUnmarshaler: // a random value may not be valid
	default:
		fillKind(r, v)
	}
}

func fillKind(r *rand.Rand, v reflect.Value) {
	switch k := v.Kind(); {
	case k == reflect.Bool:
		v.SetBool(true)
	case k == reflect.String:
		v.SetString([]string{"web", "<a&b>", "ü\u2028😀", "\x00\"\\", "\xff"}[r.IntN(5)])
	case v.CanInt():
		v.SetInt(int64(r.Uint64()))
	case v.CanUint():
		v.SetUint(r.Uint64())
	case v.CanFloat():
		v.SetFloat(r.Float64())
	case k == reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fill(r, v.Elem())
	case k == reflect.Struct:
		for i := range v.NumField() {
			fill(r, v.Field(i))
		}
	case k == reflect.Slice:
		n := r.IntN(3)
		v.Set(reflect.MakeSlice(v.Type(), n, n))
		fallthrough
	case k == reflect.Array:
		for i := range v.Len() {
			fill(r, v.Index(i))
		}
	case k == reflect.Map:
		v.Set(reflect.MakeMap(v.Type()))
		for range r.IntN(3) {
			key, elem := reflect.New(v.Type().Key()).Elem(), reflect.New(v.Type().Elem()).Elem()
			fill(r, key)
			fill(r, elem)
			v.SetMapIndex(key, elem)
		}
	}
}

// TestObjectsAreDecodedAsByEarlierReleases checks that the strict decoder reads every kind of object as
// encoding/json does. Otherwise the states of two versions that share a log would differ.
func TestObjectsAreDecodedAsByEarlierReleases(t *testing.T) {
	r, tables := rand.New(rand.NewPCG(1, 2)), New().View()
	for kind := range Kind(kindLimit) {
		for i := 0; i < 200 && tables.blank(kind) != nil; i++ {
			in, want, got := tables.blank(kind), tables.blank(kind), tables.blank(kind)
			fill(r, reflect.ValueOf(in).Elem())
			b, err := json.Marshal(in)
			if err == nil {
				err = json.Unmarshal(b, want)
			}
			if err != nil {
				t.Fatalf("%T: %v", in, err)
			}
			if err := jsonv2.Unmarshal(b, got, strict); err != nil || !reflect.DeepEqual(got, want) {
				t.Fatalf("%s is decoded as %+v (%v), want %+v", b, got, err, want)
			}
		}
	}
}
