package scenarios

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fleet"
)

func TestOnlyADeployRunsTheCommandOfASecret(t *testing.T) {
	inSwarm(t, "m1", func(t *testing.T, f *fleet.Fleet) {
		dir := t.TempDir()
		file, trace := filepath.Join(dir, "compose.yaml"), filepath.Join(dir, "trace")
		fleet.WriteFile(t, file, `
services: {web: {image: busybox, command: sleep 1d, secrets: [key]}}
secrets: {key: {x-command: "sh -c 'echo key | tee trace'"}}
`)
		f.Do("m1", "stack deploy -c "+file+" shop")
		if err := os.Remove(trace); err != nil {
			t.Fatal(err)
		}

		f.Refused(0, "only a deploy runs its x-command", "m1", "stack diff --exit-code -c "+file+" shop")
		f.Do("m1", "stack deploy --dry-run -c "+file+" shop")
		if _, err := os.Stat(trace); err == nil {
			t.Error("a plan has run the command")
		}
	})
}
