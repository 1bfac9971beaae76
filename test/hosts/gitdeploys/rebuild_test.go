//go:build root

package gitdeploys

import (
	"path/filepath"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/gitea"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestARebuildGetsPatchedBaseImages builds on an image of a registry, of which the manager has an older version, and on
// one that only the manager has.
func TestARebuildGetsPatchedBaseImages(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "m1", "w1")
	f.Swarm([]string{"m1"}, []string{"w1"})
	f.Load("busybox", "m1", "w1")
	f.Do("m1", "registry enable")

	base := f.IP("m1") + ":5000/base"
	patch := func(version string) {
		dir := t.TempDir()
		fleet.WriteFile(t, filepath.Join(dir, "Dockerfile"), "FROM busybox:1\nRUN echo "+version+" >/version\n")
		f.Do("w1", "build -q -t "+base, dir)
		f.Do("w1", "push "+base)
		f.Do("m1", "build -q -t own", dir)
	}
	runs := func(want string) {
		t.Helper()
		f.OutputIs(want, "m1", "exec shop_web sh -c", "echo $(cat /version /own)")
	}
	patch("one")
	f.Do("m1", "pull "+base)

	forge := gitea.Start(f, "m1")
	repo := forge.NewRepo("shop")
	repo.Push("first",
		"compose.yaml", "services: {web: {build: ., init: true, command: sleep 1d}}",
		"Dockerfile", "FROM own AS own\nFROM "+base+"\nCOPY --from=own /version /own\n",
		".dockerignore", "notes\n")
	access := " --ca-cert " + forge.CAFile + " --token-file " + forge.TokenFile
	f.Do("m1", "stack follow --pushers-are-admins shop"+access, repo.HTTPS)
	runs("one one")

	patch("two")
	f.Do("m1", "stack redeploy shop")
	runs("one one")
	f.Do("m1", "stack redeploy --build shop")
	runs("two two")

	patch("three")
	repo.Push("no change of the source", "notes", "text")
	f.Do("m1", "stack redeploy shop")
	runs("two two")
	repo.Push("empty")
	f.Do("m1", "stack redeploy shop")
	runs("three three")
}
