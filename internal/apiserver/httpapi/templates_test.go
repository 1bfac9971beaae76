package httpapi

import (
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/apiserver/access"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/control"
)

// TestTemplatesDoNotHideMounts sends mounts that look harmless until a node expands their templates.
func TestTemplatesDoNotHideMounts(t *testing.T) {
	volumeWith := func(options map[string]string) mount.Mount {
		driver := &mount.Driver{Options: options}
		return mount.Mount{Type: mount.TypeVolume, Source: "own_data", VolumeOptions: &mount.VolumeOptions{DriverConfig: driver}}
	}
	synctest.Test(t, func(t *testing.T) {
		s, _ := twoStacks(t)
		h := s.Handler()
		for _, c := range []struct {
			mount   mount.Mount
			refusal string // for the role operate; admin is never refused
		}{
			{volumeWith(map[string]string{"type": "tmpfs", "o": "{{print `bind`}}", "device": "/etc"}), "a template in the volume option o needs"},
			{volumeWith(map[string]string{"type": "nfs", "o": "addr=a", "device": ":/{{.Task.Slot}}"}), "a template in the volume option device needs"},
			{volumeWith(map[string]string{"type": "tmpfs", "o": "size=1m", "device": "tmpfs"}), ""},
			{mount.Mount{Type: mount.TypeBind, Source: `/srv/{{print "..\x2fetc\x2fssl"}}/..`}, "the host path /srv/{{"},
			{mount.Mount{Type: mount.TypeBind, Source: "/srv/."}, ""},
			{mount.Mount{Type: mount.TypeBind, Source: "/data/{{.Task.Slot}}"}, ""}, // as the grant has it
			{mount.Mount{Type: mount.TypeVolume, Source: "own_data_{{.Task.Slot}}"}, ""},
		} {
			for _, path := range []string{"/services/create", "/services/own-service/update?version=1"} {
				for role, want := range map[cluster.Role]string{operate: c.refusal, admin: ""} {
					rights := cluster.ClientRights{Role: role, Stacks: []string{own}, HostPaths: []string{"/srv", "/data/{{.Task.Slot}}"}}
					code, body := postMount(t, h, path, c.mount, rights)
					if (code == http.StatusForbidden) != (want != "") || !strings.Contains(body, want) {
						t.Errorf("%s with %s as %s: %d %s, want refusal %q", path, c.mount.Source, role, code, body, want)
					}
				}
			}
		}
	})
}

// TestTemplatesDoNotNameForeignVolumes mounts volumes as a client of the stack own while the stack own_eu exists.
func TestTemplatesDoNotNameForeignVolumes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var entries [][]byte
		m := newReader(nil, &entries)
		m.leads = true
		fill(t, m)
		spec := swarm.ServiceSpec{
			Annotations:  swarm.Annotations{Labels: stackLabel("own_eu")},
			TaskTemplate: swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{Image: "a"}},
		}
		if _, err := m.api.Services.Create(t.Context(), spec, control.ServiceOptions{}); err != nil {
			t.Fatal(err)
		}
		m.full = errors.New("no writes")
		for name, refused := range map[string]bool{
			"own_eu_data":                  true,
			"own_{{print `eu`}}_data":      true,
			"own_e{{.Service.Name}}":       true,
			"own_eu {{- print `_`}}data":   true,
			"{{print `own`}}_data":         true,
			"own_e":                        false,
			"own_data_{{.Task.Slot}}":      false,
			"own_europe{{.Node.Hostname}}": false,
		} {
			rights := cluster.ClientRights{Role: operate, Stacks: []string{own}}
			code, body := postMount(t, m.server().Handler(), "/services/create", mount.Mount{Type: mount.TypeVolume, Source: name}, rights)
			if (code == http.StatusForbidden) != refused {
				t.Errorf("the volume %s: %d %s", name, code, body)
			}
		}
	})
}

// postMount sends a service of the stack own that has one mount.
func postMount(t *testing.T, h http.Handler, path string, m mount.Mount, rights cluster.ClientRights) (int, string) {
	t.Helper()
	m.Target = "/x"
	body, err := json.Marshal(swarm.ServiceSpec{
		Annotations:  swarm.Annotations{Name: "own-service", Labels: stackLabel(own)},
		TaskTemplate: swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{Image: "a", Mounts: []mount.Mount{m}}},
	})
	if err != nil {
		t.Fatal(err)
	}
	r := httptest.NewRequest("POST", path, strings.NewReader(string(body)))
	r.Header.Set("Content-Type", "application/json")
	return answer(t, h, r, &access.Identity{Name: "test", ClientRights: rights})
}
