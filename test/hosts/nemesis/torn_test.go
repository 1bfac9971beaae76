//go:build root

package nemesis

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/testenv"
	"github.com/skep-dev/skep/test/hosts/fixtures/daemons"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// corruptions lists the ways to damage a file while the daemon is down. "unreadable" replaces the
// file with a directory, because permissions do not stop root.
var corruptions = []struct {
	name string
	do   func(path string) error
}{
	{"flipped", rewriteFile(func(b []byte) []byte {
		used := len(bytes.TrimRight(b, "\x00"))
		for i := used / 2; i < min(used, used/2+64); i++ {
			b[i] ^= 0xA5
		}
		return b
	})},
	{"cut off", rewriteFile(func(b []byte) []byte { return b[:len(b)/2] })},
	{"emptied", rewriteFile(func([]byte) []byte { return nil })},
	{"removed", os.Remove},
	{"unreadable", func(path string) error {
		if err := os.Remove(path); err != nil {
			return err
		}
		return os.Mkdir(path, 0o700)
	}},
}

// rewriteFile returns a corruption that replaces a file with a changed copy. A running executable
// cannot be written in place.
func rewriteFile(change func([]byte) []byte) func(path string) error {
	return func(path string) error {
		st, err := os.Stat(path)
		if err != nil {
			return err
		}
		b, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		if err := os.WriteFile(path+".harmed", change(b), st.Mode()); err != nil {
			return err
		}
		return os.Rename(path+".harmed", path)
	}
}

var (
	someID  = regexp.MustCompile(`[0-9a-f]{12,}|[0-9a-z]{25}`)
	numbers = regexp.MustCompile(`[0-9]+`)
)

// fileKinds returns one existing file of each kind below a data root, keyed by its path without IDs
// and numbers. It skips the contents of images, containers and volumes.
func fileKinds(t *testing.T, root string) map[string]string {
	t.Helper()
	found := map[string]string{}
	err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		rel, _ := filepath.Rel(root, path)
		switch {
		case err != nil:
			return err
		case d.IsDir() && (strings.HasSuffix(rel, "/snapshots") || strings.HasSuffix(rel, "/_data")):
			return fs.SkipDir
		case d.Type().IsRegular():
			found[numbers.ReplaceAllString(someID.ReplaceAllString(rel, "ID"), "N")] = path
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return found
}

// TestTornDisk corrupts files below a manager's data root while its daemon is down. The daemon must start and
// serve, running containers must survive, and the manager must recover or report what is wrong.
//
// Each kind of file is corrupted in one way, chosen by SKEP_SEED. With SKEP_TORN=all it is
// corrupted in every way, one at a time.
func TestTornDisk(t *testing.T) {
	fleet.Parallel(t)
	seed := testenv.Seed(t)
	r := rand.New(rand.NewPCG(seed, 0))

	f := fleet.New(t, "m1", "m2", "m3")
	f.Swarm([]string{"m1", "m2", "m3"}, nil)
	f.Load("busybox", "m2")
	f.Do("m2", "volume create --label a=b data")
	f.Do("m2", "network create --subnet 10.77.0.0/24 own")
	f.Do("m2", "run -d --name plain --network own -v data:/data busybox sleep 100000")
	f.Do("m2", "create --name made busybox true")
	f.Do("m1", "service create --detach --name web --mode global skep/whoami")
	f.Running("m1", "web", 3)
	root := filepath.Join(f.Root, "m2", "data")
	pid := f.Do("m2", "inspect --format {{.State.Pid}} plain")

	all := fileKinds(t, root)
	if len(all) < 15 {
		t.Fatalf("only these kinds of files: %v", all)
	}
	for _, round := range rounds(slices.Sorted(maps.Keys(all)), os.Getenv("SKEP_TORN") == "all", r) {
		now := fileKinds(t, root)
		daemons.WhileDown(f, "m2", func() (err error) {
			for _, x := range round {
				if path := now[x.kind]; path != "" { // some files are temporary
					t.Logf("%s: %s", path, corruptions[x.how].name)
					err = errors.Join(err, corruptions[x.how].do(path))
				}
			}
			return err
		})
		checkRecovered(f, fmt.Sprint(round), pid)
	}
}

// corruption is a kind of file and an index into corruptions.
type corruption struct {
	kind string
	how  int
}

// rounds groups the corruptions that are applied together. With all, each round has one. Otherwise
// a round has one for each top-level directory, because their components share no files.
func rounds(kinds []string, all bool, r *rand.Rand) (out [][]corruption) {
	next := map[string]int{}
	for _, kind := range kinds {
		if all {
			for how := range corruptions {
				out = append(out, []corruption{{kind, how}})
			}
			continue
		}
		dir, _, inside := strings.Cut(kind, "/")
		if !inside {
			dir = ""
		}
		if next[dir] == len(out) {
			out = append(out, nil)
		}
		out[next[dir]] = append(out[next[dir]], corruption{kind, r.IntN(len(corruptions))})
		next[dir]++
	}
	return out
}

func checkRecovered(f *fleet.Fleet, what, pid string) {
	f.T.Helper()
	f.Eventually("after "+what+" the engine serves, and its containers run", func() string {
		r := f.Try("m2", "inspect --format {{.State.Pid}} plain")
		if got := strings.TrimSpace(r.Out); got != pid {
			return "plain had process " + pid + ", and has " + got + r.Err
		}
		return ""
	})
	f.Eventually("after "+what+" the manager is whole", func() string {
		r := f.Try("m2", "info --format", "{{.Swarm.LocalNodeState}} {{.Swarm.ControlAvailable}} {{.Swarm.Error}}")
		if got := strings.TrimSpace(r.Out); got != "active true" {
			return got + r.Err
		}
		return f.Try("m2", "service ps web").Err
	})
}
