package dns

import (
	"reflect"
	"testing"
)

// TestEachContainerHasItsShareOfQueries: however many containers have unanswered queries, the next container
// can still send its own.
func TestEachContainerHasItsShareOfQueries(t *testing.T) {
	r := New(nil, 0, nil)
	flood := func(a *client) (held []func()) {
		for {
			release := r.admit(a)
			if release == nil {
				return held
			}
			held = append(held, release)
		}
	}
	var all []func()
	for i, want := range []int{ownForwards + sharedForwards/2, ownForwards + sharedForwards/2, ownForwards, ownForwards} {
		held := flood(newClient("c"))
		if len(held) != want {
			t.Errorf("container %d: %d questions at a time, want %d", i, len(held), want)
		}
		all = append(all, held...)
	}
	for _, release := range all {
		release()
	}
	if n := len(flood(newClient("c"))); n != ownForwards+sharedForwards/2 {
		t.Errorf("after all were answered: %d", n)
	}
}

func FuzzResolvConf(f *testing.F) {
	f.Add([]byte("nameserver 10.0.0.1\n# no\nsearch a b\noptions ndots:1\nnameserver ::1%eth0\n"))
	f.Fuzz(func(t *testing.T, data []byte) {
		host := parseResolvConf(data)
		if again := parseResolvConf(host.Text()); !reflect.DeepEqual(again, host) {
			t.Errorf("resolv.conf after a round trip = %+v, want %+v", again, host)
		}
	})
}
