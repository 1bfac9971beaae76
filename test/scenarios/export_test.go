package scenarios

import (
	"encoding/json"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/test/hosts/fixtures/tenant"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestStackExport deploys a stack with one client, exports it, and deploys the file with both.
func TestStackExport(t *testing.T) {
	fleet.BothCLIs(t, func(t *testing.T, cli string) {
		play(t, "m1 fresh", func(t *testing.T, f *fleet.Fleet) {
			for _, m := range []string{"m1", "fresh"} {
				f.Swarm([]string{m}, nil)
			}
			dir := t.TempDir()
			original, file := "../hosts/stacks/testdata/export/lost.yml", filepath.Join(dir, "shop.yml")
			f.CLI = cli
			f.Do("m1", deployLocal+original+" --detach shop")
			f.CLI = "skep"
			f.Do("m1", "service update --detach --label-add by=hand shop_web")
			f.Running("m1", "shop_web", 1)
			f.Running("m1", "shop_agent", 1)

			tasks := f.Do("m1", "stack ps -q --no-trunc shop")
			for _, flag := range []string{"", " --save-configs " + filepath.Join(dir, "configs")} {
				fleet.WriteFile(t, file, f.Do("m1", "stack export shop"+flag)+"\n")
				f.Says("; nothing had to change", "m1", deployLocal+file+" shop")
				if now := f.Do("m1", "stack ps -q --no-trunc shop"); now != tasks {
					t.Errorf("the tasks are\n%s\nand were\n%s", now, tasks)
				}
			}

			// The other client creates the same on a new swarm.
			f.Do("fresh", "secret create shop_token "+original)
			f.CLI = map[string]string{"skep": "docker", "docker": "skep"}[cli]
			f.Do("fresh", deployLocal+file+" shop")
			f.CLI = "skep"
			if diff := cmp.Diff(shopObjects(f, "m1"), shopObjects(f, "fresh"), cmpopts.EquateEmpty()); diff != "" {
				t.Errorf("(-exported +deployed):\n%s", diff)
			}
			exportsAsReader(f)
		})
	})
}

// shopObjects returns the services, network and config of the stack shop, without what differs between swarms and clients.
func shopObjects(f *fleet.Fleet, machine string) []any {
	f.T.Helper()
	var services []swarm.Service
	if err := json.Unmarshal([]byte(f.Do(machine, "service inspect shop_web shop_agent")), &services); err != nil {
		f.T.Fatal(err)
	}
	all := []any{
		f.Do(machine, "network inspect shop_back --format", "{{.Attachable}} {{.Labels}} {{(index .IPAM.Config 0).Subnet}}"),
		f.Do(machine, "config inspect shop_page --format", "{{json .Spec.Data}}"),
	}
	for _, s := range services {
		t, c := s.Spec.TaskTemplate, s.Spec.TaskTemplate.ContainerSpec
		for i, n := range t.Networks {
			t.Networks[i].Target = f.Do(machine, "network inspect --format {{.Name}} "+n.Target)
		}
		for _, ref := range c.Secrets {
			ref.SecretID, ref.File.Name = "", strings.TrimPrefix(ref.File.Name, "/run/secrets/")
		}
		for _, ref := range c.Configs {
			ref.ConfigID = ""
		}
		slices.Sort(c.Hosts)
		slices.SortFunc(s.Spec.EndpointSpec.Ports, swarm.PortConfig.Compare)
		c.Privileges = nil // Docker's client sends empty ones
		all = append(all, s.Spec)
	}
	return all
}

// exportsAsReader checks that the file of a client that sees no values does not overwrite them.
func exportsAsReader(f *fleet.Fleet) {
	f.T.Helper()
	reader := tenant.Of(f, "m1", "reader")
	f.Do("m1", "access socket --role read --stack shop "+reader.Socket)
	text := reader.Do("stack export shop")
	if strings.Contains(text, "hunter") || strings.Contains(text, "costs") || strings.Contains(text, "a deploy") {
		f.T.Errorf("a reader's file is\n%s", text)
	}
	f.Refused(1, "the value was hidden from the export", "m1", deployLocal+f.File(text)+" shop")
}
