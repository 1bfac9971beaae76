package record

import (
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"
)

func TestLinks(t *testing.T) {
	s := open(t, t.TempDir())
	db := Record{ID: strings.Repeat("d", 64), Name: "db", HostConfig: &container.HostConfig{}, Config: &container.Config{}}
	keep(t, s, db)
	web := Record{ID: strings.Repeat("e", 64), Name: "web", Config: &container.Config{},
		HostConfig: &container.HostConfig{NetworkMode: "bridge", Links: []string{"db:store"}}}
	if err := s.ResolveLinks(web.HostConfig); err != nil {
		t.Fatal(err)
	}
	beside := Record{ID: strings.Repeat("b", 64), Name: "beside", HostConfig: &container.HostConfig{NetworkMode: container.NetworkMode("container:" + db.ID)}, Config: &container.Config{}}
	keep(t, s, beside)
	if hc := (container.HostConfig{Links: []string{"beside"}}); s.ResolveLinks(&hc) != nil || !slices.Equal(hc.Links, []string{db.ID + ":beside"}) {
		t.Errorf("link to a container that shares another's network: %q", hc.Links)
	}
	if got := s.ShownLinks(web); !slices.Equal(got, []string{"/db:/web/store"}) {
		t.Errorf("shown as %q", got)
	}
	if got := LinkNames([]Record{db, web}); !slices.Equal(got[db.ID], []string{"/web/store"}) {
		t.Errorf("names by links: %q", got)
	}
	if got := web.ShortLinks(); !slices.Equal(got, []string{db.ID[:12] + ":store"}) {
		t.Errorf("for the network: %q", got)
	}
	keep(t, s, web)
	for _, ref := range []string{"web/store", "/web/store", web.ID[:12] + "/store"} {
		if e, err := s.Find(ref); err != nil || e.ID != db.ID {
			t.Errorf("%s: %v", ref, err)
		}
	}
	if _, err := s.Find("web/other"); err == nil || err.Error() != "No such container: web/other" {
		t.Errorf("a link that is not there: %v", err)
	}
	loop := Record{ID: strings.Repeat("a", 64), Name: "loop", Config: &container.Config{}, HostConfig: &container.HostConfig{NetworkMode: "front", Links: []string{"loop/x:x"}}}
	if err := s.ResolveLinks(loop.HostConfig); err != nil {
		t.Fatal(err)
	}
	keep(t, s, loop)
	if _, err := s.Find("loop/x"); err == nil {
		t.Error("a link to itself was resolved, want an error")
	}
	later := container.HostConfig{NetworkMode: "front", Links: []string{"later:l", "a-name-that-is-long:x"}}
	if err := s.ResolveLinks(&later); err != nil || !slices.Equal((Record{HostConfig: &later}).ShortLinks(), []string{"later:l", "a-name-that-is-long:x"}) {
		t.Errorf("in a user-defined network, to one that does not exist yet: %q, %v", later.Links, err)
	}
	web.Endpoints = []Endpoint{{Network: "bridge"}}
	if err := s.CheckLinks(web); err == nil || err.Error() != "Cannot link to a non running container: /db AS /web/store" {
		t.Errorf("link to a stopped container: %v, want a refusal", err)
	}
	for want, hc := range map[string]container.HostConfig{
		"could not get container for nobody: No such container: nobody":                                               {NetworkMode: "bridge", Links: []string{"nobody:x"}},
		"conflicting options: host type networking can't be used with links. This would result in undefined behavior": {NetworkMode: "host", Links: []string{"db"}},
	} {
		if err := s.ResolveLinks(&hc); err == nil || err.Error() != want {
			t.Errorf("got  %v\nwant %s", err, want)
		}
	}
	if left := Unlink(web.HostConfig.Links, "store"); len(left) > 0 {
		t.Errorf("left: %q", left)
	}
}
