package plugin

import (
	"testing"

	api "github.com/moby/moby/api/types/plugin"
)

func TestOnlyDockersPluginDirectoryIsCreated(t *testing.T) {
	for source, want := range map[string]bool{"/var/lib/docker/plugins/": true, "/var/lib/docker/plugins/../x": false, "/mnt/share": false} {
		m, err := convertMount(api.Mount{Type: "bind", Source: &source, Destination: "/state"})
		if err != nil || m.BindOptions.CreateMountpoint != want {
			t.Errorf("%s: %+v, %v", source, m.BindOptions, err)
		}
	}
}
