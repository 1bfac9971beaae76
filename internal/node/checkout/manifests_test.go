package checkout

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// arrive makes the volume new on the node, as after a move or a restore.
func (n *node) arrive() {
	n.must(os.RemoveAll(n.manifests))
	n.state = State{}
}

func TestContainersCannotChangeTheManifests(t *testing.T) {
	n := newNode(t)
	n.start("old", "a=1,b=1")
	n.put(n.path("old"), "b=x")
	n.put(n.dir, "1/manifest={}")
	n.stop("old")

	n.start("new", "a=2,b=1")
	n.sees("new", "a=2,b=x")
	n.aside("")
}

func TestAVolumeIsMergedAfterAMoveOrRestore(t *testing.T) {
	for name, edit := range map[string]func(string) string{
		"as it is written": func(text string) string { return text },
		"without layers":   strings.NewReplacer("\nfile:\t", "\nfile\t").Replace,
	} {
		t.Run(name, func(t *testing.T) {
			n := newNode(t)
			n.start("old", "a=1,b=1,c=1")
			n.put(n.path("old"), "b=x,up=y")
			n.stop("old")

			copied := filepath.Join(n.dir, "1", manifestFile)
			text, err := os.ReadFile(copied)
			n.must(err)
			n.must(os.WriteFile(copied, []byte(edit(string(text))), 0o600))
			n.arrive()

			n.start("new", "a=2,b=1")
			n.sees("new", "a=2,b=x,up=y")
			n.aside("")
		})
	}
}

func TestManyManifestsInAVolumeAreNotAllLoaded(t *testing.T) {
	for name, c := range map[string]struct {
		moved        bool
		wantImported int
	}{
		"on the same node": {false, 1},
		"after a move":     {true, maxImported},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNode(t)
			n.start("old", "a=1")
			for i := 2; i <= 20; i++ {
				tree := filepath.Join(n.dir, fmt.Sprint(i))
				n.put(tree, "files/a=1")
				n.must(os.Link(filepath.Join(n.dir, "1", manifestFile), filepath.Join(tree, manifestFile)))
			}
			if c.moved {
				n.arrive()
			}

			n.with(func(v *Volume) error {
				n.must(v.Scan(nil))
				var imported, loaded int
				for _, tree := range v.trees {
					if tree.Source != "" {
						imported++
					}
					if tree.Files != nil {
						loaded++
					}
				}
				if imported != c.wantImported || loaded > maxLoaded {
					t.Errorf("%d trees have a manifest, and %d are in memory", imported, loaded)
				}
				return nil
			})
		})
	}
}

func TestAnOversizedManifestIsNotImported(t *testing.T) {
	n := newNode(t)
	n.start("old", "a=1")
	n.put(n.path("old"), "up=x")
	n.must(os.Truncate(filepath.Join(n.dir, "1", manifestFile), maxManifest+1))
	n.arrive()

	n.with(func(*Volume) error { return nil })
	if imported := n.content(n.manifests); imported != "" {
		t.Errorf("%d bytes are imported", len(imported))
	}

	n.start("new", "a=1")
	n.sees("new", "a=1,up=x")
}
