package bundle

import (
	"archive/tar"
	"context"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/opencontainers/go-digest"

	"github.com/skep-dev/skep/internal/api/filelist"
	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/cluster/imageref"
)

// minLayered is the size of a folder's archive from which only its changes are shipped.
const minLayered = 1 << 20

// Deployed has the shipped files that the services of a stack mount now. A large folder is shipped as its changes to them.
type Deployed struct {
	ask    func(context.Context, filelist.Query) (filelist.Answer, error)
	stack  string
	images []*deployedImage
}

// deployedImage is one image of Deployed.
type deployedImage struct {
	id      digest.Digest
	targets []string
	// root describes the group "". It is nil until the swarm has been asked, and has no layers if it cannot compare.
	root *filelist.Answer
}

// NewDeployed returns the shipped files that a stack's services mount.
func NewDeployed(api client.APIClient, stack string, services []swarm.Service) *Deployed {
	d := &Deployed{stack: stack}
	d.ask = func(ctx context.Context, q filelist.Query) (answer filelist.Answer, err error) {
		route := fmt.Sprintf("/skep/files/%s/list?image=%s&keep=%d&groups=%s", q.Stack, q.Image, q.Keep, strings.Join(q.Groups, ","))
		err = rawapi.GetJSON(ctx, api, route, &answer)
		return answer, err
	}

	for _, s := range services {
		for _, m := range cluster.MountsOf(&s.Spec) {
			if singleFile := m.ImageOptions != nil && m.ImageOptions.Subpath != cluster.FilesDir; singleFile {
				continue
			}
			for _, ref := range cluster.MountedImages([]mount.Mount{m}) {
				d.add(ref, m.Target)
			}
		}
	}

	return d
}

func (d *Deployed) add(ref, target string) {
	_, text, _ := strings.Cut(ref, "@")
	id, err := digest.Parse(text)
	if err != nil || cluster.StackOfFiles(ref) != d.stack {
		return
	}

	at := slices.IndexFunc(d.images, func(img *deployedImage) bool { return img.id == id })
	if at < 0 {
		at = len(d.images)
		d.images = append(d.images, &deployedImage{id: id})
	}
	d.images[at].targets = append(d.images[at].targets, target)
}

// Scan is the function Scan for a path that a service mounts at target. If a deployed image has the same files, the bundle
// is that image. If one has most of them, the bundle is a layer on top of it.
func (d *Deployed) Scan(ctx context.Context, path string, skip []string, asRoot bool, target string) (*Bundle, error) {
	b, entries, err := measure(ctx, path, skip, asRoot)
	if err != nil {
		return nil, err
	}

	if b.file == "" && archiveSize(entries) >= minLayered {
		if err := d.rebase(ctx, b, entries, target); err != nil {
			return nil, err
		}
	}
	if b.deployed {
		return b, nil
	}

	return b, b.sum(ctx)
}

// rebase makes b a deployed image or a layer on top of one, if that is worthwhile.
func (d *Deployed) rebase(ctx context.Context, b *Bundle, entries []entry, target string) error {
	images, err := d.comparable(ctx)
	if err != nil || len(images) == 0 {
		return err
	}

	list, err := listOf(ctx, entries)
	if err != nil {
		return err
	}
	base := closest(images, list, target)
	layers := base.root.Layers

	difference, err := d.compare(ctx, list, base, len(layers))
	if err != nil {
		return err
	}
	if difference.Empty() {
		b.files, b.deployed = imageref.FilesOf("", layers), true
		return nil
	}

	changes := layerOf(entries, difference)
	keep := layersToKeep(layers, archiveSize(changes))
	if keep < len(layers) {
		if difference, err = d.compare(ctx, list, base, keep); err != nil {
			return err
		}
		changes = layerOf(entries, difference)
	}

	if worthwhile(layers[:keep], archiveSize(changes), archiveSize(entries)) {
		b.changes, b.base = changes, base.id
		b.files.Below = layers[:keep]
	}

	return nil
}

// comparable returns the images that the swarm can describe.
func (d *Deployed) comparable(ctx context.Context) ([]*deployedImage, error) {
	var images []*deployedImage
	for _, img := range d.images {
		if img.root == nil {
			answer, err := d.ask(ctx, filelist.Query{Stack: d.stack, Image: img.id, Groups: []string{""}})
			if err != nil && !cannotCompare(err) {
				return nil, fmt.Errorf("comparing with the deployed files: %w", err)
			}
			img.root = &answer
		}

		if len(img.root.Layers) > 0 && len(img.root.Groups) == 1 {
			images = append(images, img)
		}
	}

	return images, nil
}

// cannotCompare reports whether an error means that no node has an image, or that the client may only plan.
// Any other error ends the deploy, since a whole upload could replace unchanged tasks.
func cannotCompare(err error) bool {
	return errdefs.IsNotFound(err) || errdefs.IsNotImplemented(err) || errdefs.IsConflict(err) || errdefs.IsPermissionDenied(err)
}

// closest returns the image that differs least from a list. Among equals, it prefers one that is mounted at target.
func closest(images []*deployedImage, list *filelist.List, target string) *deployedImage {
	distance := func(img *deployedImage) int {
		n := 2 * len(list.DifferingParts("", img.root.Groups[0]))
		if !slices.Contains(img.targets, target) {
			n++
		}
		return n
	}

	return slices.MinFunc(images, func(a, b *deployedImage) int { return distance(a) - distance(b) })
}

// compare returns how a list differs from the first keep layers of an image.
func (d *Deployed) compare(ctx context.Context, list *filelist.List, img *deployedImage, keep int) (filelist.Difference, error) {
	return list.Compare(func(groups []string) ([]filelist.Group, error) {
		if groups[0] == "" && keep == len(img.root.Layers) {
			return img.root.Groups, nil
		}

		answer, err := d.ask(ctx, filelist.Query{Stack: d.stack, Image: img.id, Keep: keep, Groups: groups})
		if err != nil {
			return nil, fmt.Errorf("comparing with the deployed files: %w", err)
		}
		return answer.Groups, nil
	})
}

// layersToKeep returns how many layers stay below a new one of a size. The new layer takes in those that are not much
// larger, as in a log-structured merge tree, so that there are few layers and a small change rarely ships a large one.
func layersToKeep(layers []imageref.Layer, size int64) int {
	keep := len(layers)
	for keep > 1 && (keep >= cluster.MaxFilesLayers || layers[keep-1].Size <= 2*size) {
		keep--
		size += layers[keep].Size
	}
	return keep
}

// worthwhile reports whether a layer on top of others is better than the whole folder. It is not if it has most of the
// folder, or if most of what the layers have is gone.
func worthwhile(below []imageref.Layer, layer, whole int64) bool {
	total := layer
	for _, l := range below {
		total += l.Size
	}
	return layer <= whole/2 && total <= min(2*whole, cluster.MaxFilesArchives)
}

// layerOf returns the entries of a layer with a difference: the changed ones, whiteouts, and the directories above both.
func layerOf(entries []entry, d filelist.Difference) []entry {
	needed := map[string]bool{}
	need := func(name string) {
		for ; !needed[name]; name = path.Dir(name) {
			needed[name] = true
		}
	}

	for _, name := range d.Changed {
		need(name)
	}

	// What lies below a removed or replaced directory needs no whiteout of its own.
	directories := map[string]bool{}
	for _, e := range entries {
		if e.header.Typeflag == tar.TypeDir {
			directories[e.header.Name] = true
		}
	}
	var whiteouts []entry
	for _, name := range d.Removed {
		if dir := path.Dir(name); directories[dir] {
			need(dir)
			whiteout := path.Join(dir, filelist.WhiteoutPrefix+path.Base(name))
			whiteouts = append(whiteouts, entry{header: &tar.Header{Name: whiteout, Typeflag: tar.TypeReg}})
		}
	}

	var layer []entry
	for _, e := range entries {
		if needed[e.header.Name] {
			layer = append(layer, e)
		}
	}

	return append(layer, whiteouts...)
}

// archiveSize returns the size of a tar with entries, or slightly more.
func archiveSize(entries []entry) int64 {
	const block, shortName = 512, 100
	padded := func(n int64) int64 { return (n + block - 1) / block * block }

	size := int64(2 * block)
	for _, e := range entries {
		size += block + padded(e.header.Size)
		for _, name := range []string{e.header.Name, e.header.Linkname} {
			if len(name) > shortName {
				size += block + padded(int64(len(name))+1)
			}
		}
	}

	return size
}
