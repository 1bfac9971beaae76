package checkout

import (
	"errors"
	"os"
	"testing"

	"golang.org/x/sys/unix"
)

// above returns src with another layer, which has files and removes the paths in removed.
func (n *node) above(src Source, files string, removed ...string) Source {
	layer := n.source(files)
	for _, name := range removed {
		err := unix.Mknod(layer.Dir+"/files/"+name, unix.S_IFCHR, 0)
		if errors.Is(err, unix.EPERM) {
			n.Skip("this kernel lets only root create whiteouts")
		}
		n.must(err)
	}

	src.ID += " " + layer.ID
	src.Changes = append(src.Changes, layer.Dir)
	src.LayerIDs = append(src.LayerIDs, src.ID)
	return src
}

func (n *node) startFrom(container string, src Source) {
	n.Helper()
	n.with(func(v *Volume) (err error) {
		n.trees[container], err = v.Start(n.Context(), container, src)
		return err
	})
}

func TestLayersChangeAndRemoveFiles(t *testing.T) {
	n := newNode(t)
	base := n.source("a=1,again/old=1,d/b=1,d/c=1,gone=1,kind/x=1")
	base.LayerIDs = []string{"base"}
	top := n.above(n.above(base, "a=2,d/b=2,kind=2", "gone", "again"), "a=3,again/new=3")
	const want = "a=3,again/new=3,d/b=2,d/c=1,kind=2"

	n.startFrom("filled", top)
	n.sees("filled", want)
	n.put(n.path("filled"), "up=x")

	n.startFrom("rolled back", base)
	n.sees("rolled back", "a=1,again/old=1,d/b=1,d/c=1,gone=1,kind/x=1,up=x")

	n.startFrom("updated", top)
	n.sees("updated", want+",up=x")
	n.aside("")
}

func TestAnUpdateDoesNotReadTheFilesOfAKnownLayer(t *testing.T) {
	n := newNode(t)
	base := n.source("large=1,page=1")
	base.LayerIDs = []string{"base"}
	n.startFrom("old", base)
	n.stop("old")

	// Layers never change, so the tree gets this only if the update reads the file.
	n.must(os.WriteFile(base.Dir+"/files/large", []byte("?"), 0o644))

	n.startFrom("new", n.above(base, "page=2"))
	n.sees("new", "large=1,page=2")
}
