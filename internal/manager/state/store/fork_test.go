package store

import (
	"fmt"
	"sync"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
)

// A fork and its original can be changed independently, also concurrently.
func TestForkIsIndependent(t *testing.T) {
	s := New()
	secret := func(name string) Change {
		return Secrets.Create(&cluster.Secret{ID: name, Spec: &swarm.SecretSpec{Annotations: swarm.Annotations{Name: name}}})
	}
	write := func(s *Store, from, to int, prefix string) {
		for i := from; i < to; i++ {
			if err := s.Apply(s.View().Index()+1, Entry{Changes: []Change{secret(fmt.Sprint(prefix, i))}}); err != nil {
				t.Error(err)
			}
		}
	}
	write(s, 0, 100, "both")
	forks := []*Store{s.Fork(), s.Fork()}
	var all sync.WaitGroup
	for i, f := range append(forks, s) {
		all.Go(func() { write(f, 0, 100, fmt.Sprint("own", i, "-")) })
	}
	all.Wait()
	for i, f := range append(forks, s) {
		if n := len(Secrets.List(f.View())); n != 200 {
			t.Errorf("store %d has %d secrets", i, n)
		}
		if Secrets.Named(f.View(), fmt.Sprint("own", i, "-7")) == nil || Secrets.Named(f.View(), fmt.Sprint("own", (i+1)%3, "-7")) != nil {
			t.Errorf("store %d lacks its own secret or sees another fork's", i)
		}
	}
}
