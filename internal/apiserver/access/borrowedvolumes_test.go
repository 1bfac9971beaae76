package access

import (
	"net/http/httptest"
	"testing"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
)

func TestRollbackDoesNotReturnVolumesOfOthers(t *testing.T) {
	check := serviceCheck{&scope{id: &Identity{Name: "shop"}}}
	for kind, asUpdate := range map[mount.Type]bool{mount.TypeVolume: true, mount.TypeCluster: true, mount.TypeTmpfs: false} {
		previous := &swarm.ServiceSpec{TaskTemplate: swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{
			Mounts: []mount.Mount{{Type: kind, Source: "bank_data", Target: "/d"}},
		}}}
		req := httptest.NewRequest("POST", "/services/web/update?rollback=previous", nil)
		check.rollBackAsUpdate(req, &swarm.Service{PreviousSpec: previous}, &swarm.ServiceSpec{})
		if got := !req.URL.Query().Has("rollback"); got != asUpdate {
			t.Errorf("with a mount of type %s, the rollback is checked as an update: %t, want %t", kind, got, asUpdate)
		}
	}
}
