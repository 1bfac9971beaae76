package bundle

import (
	"archive/tar"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"path"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/skep-dev/skep/internal/api/filelist"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/cluster/imageref"
	"github.com/skep-dev/skep/internal/errs"
)

// site is a folder, and a swarm with the images that its deploys have uploaded.
type site struct {
	*testing.T
	dir      string
	archives map[digest.Digest][]byte
	current  imageref.Files
	refusal  error // of each comparison
	traffic  int   // bytes of the last deploy, in both directions
}

// newSite returns a site with small files and one that makes the folder large enough for layers.
func newSite(t *testing.T, files int) *site {
	s := &site{T: t, dir: t.TempDir(), archives: map[digest.Digest][]byte{}}
	for i := range files {
		s.write(fmt.Sprintf("%d/%d", i/100, i), "first")
	}
	s.write("large", strings.Repeat("x", minLayered))
	return s
}

func (s *site) must(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

func (s *site) write(name, text string) {
	s.Helper()
	name = filepath.Join(s.dir, name)
	s.must(errors.Join(os.MkdirAll(filepath.Dir(name), 0o755), os.WriteFile(name, []byte(text), 0o644)))
}

func (s *site) describe(_ context.Context, q filelist.Query) (filelist.Answer, error) {
	if s.refusal != nil {
		return filelist.Answer{}, s.refusal
	}
	if !filelist.ValidGroups(q.Groups) {
		s.Errorf("invalid groups %q", q.Groups)
	}

	answer := filelist.Answer{Layers: s.current.Layers()}
	var layers [][]filelist.Entry
	for _, l := range answer.Layers {
		var raw bytes.Buffer
		s.must(filelist.WriteEntries(&raw, bytes.NewReader(s.archives[l.Digest])))
		entries, err := filelist.ParseEntries(raw.Bytes())
		s.must(err)
		layers = append(layers, entries)
	}
	if q.Keep == 0 {
		q.Keep = len(layers)
	}

	list := filelist.Merge(layers, q.Keep)
	for _, group := range q.Groups {
		answer.Groups = append(answer.Groups, list.Describe(group))
	}

	raw, err := json.Marshal(answer)
	s.traffic += len(raw)
	return answer, err
}

func (s *site) scan() (*Bundle, error) {
	d := &Deployed{stack: "shop", ask: s.describe}
	if s.current.Layer != "" {
		d.add(s.current.Ref(), "/site")
	}
	return d.Scan(s.Context(), s.dir, nil, true, "/site")
}

// deploy uploads the folder, and checks that the image has its files.
func (s *site) deploy() {
	s.Helper()
	s.traffic = 0
	b, err := s.scan()
	s.must(err)

	if !b.deployed {
		var archive bytes.Buffer
		layer, _, err := b.write(s.Context(), &archive)
		s.must(err)
		s.archives[layer] = archive.Bytes()
		s.traffic += archive.Len()
	}
	s.current = b.image("shop")

	whole, err := Scan(s.Context(), s.dir, nil, true)
	s.must(err)
	var archive bytes.Buffer
	_, _, err = whole.write(s.Context(), &archive)
	s.must(err)

	want, got := map[string]string{}, map[string]string{}
	s.unpack(want, archive.Bytes())
	for _, l := range s.current.Layers() {
		s.unpack(got, s.archives[l.Digest])
	}
	if !maps.Equal(got, want) {
		s.Fatalf("the image has other files than the folder: %d instead of %d", len(got), len(want))
	}
}

// unpack applies a layer as a node does.
func (s *site) unpack(files map[string]string, layer []byte) {
	removeBelow := func(dir string) {
		maps.DeleteFunc(files, func(name, _ string) bool { return strings.HasPrefix(name, dir+"/") })
	}

	seen := map[string]bool{".": true}
	for archive := tar.NewReader(bytes.NewReader(layer)); ; {
		h, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return
		}
		s.must(err)
		if !seen[path.Dir(h.Name)] {
			s.Fatalf("%s comes before its directory", h.Name)
		}
		seen[h.Name] = true

		if base, ok := strings.CutPrefix(path.Base(h.Name), ".wh."); ok {
			name := path.Join(path.Dir(h.Name), base)
			if files[name] == "" {
				s.Fatalf("a whiteout for %s, which no lower layer has", name)
			}
			delete(files, name)
			removeBelow(name)
			continue
		}

		if h.Typeflag != tar.TypeDir && strings.HasPrefix(files[h.Name], string(tar.TypeDir)) {
			removeBelow(h.Name)
		}
		content, err := io.ReadAll(archive)
		s.must(err)
		files[h.Name] = fmt.Sprintf("%c %o %s %s", h.Typeflag, h.Mode, h.Linkname, content)
	}
}

func TestAChangedFileCostsNoMoreInALargerFolder(t *testing.T) {
	var costs []int
	for _, files := range []int{300, 3000} {
		s := newSite(t, files)
		s.deploy()
		s.write("0/1", "second")
		s.deploy()
		costs = append(costs, s.traffic)
	}

	if costs[1] > 2*costs[0] || costs[1] > 10_000 {
		t.Errorf("a change costs %d bytes, and %d with ten times the files", costs[0], costs[1])
	}
}

func TestRandomChangesKeepTheImageRightAndItsLayersFew(t *testing.T) {
	r, s := rand.New(rand.NewPCG(1, 0)), newSite(t, 20)
	s.deploy()

	deepest := 0
	for step := range 80 {
		name := []string{"a", "a/b", "a/b/c", "d", "0", "0/1", "0/2"}[r.IntN(7)]
		file := filepath.Join(s.dir, name)
		for dir := filepath.Dir(file); dir != s.dir; dir = filepath.Dir(dir) {
			if info, err := os.Lstat(dir); err == nil && !info.IsDir() {
				s.must(os.Remove(dir))
			}
		}
		s.must(os.MkdirAll(filepath.Dir(file), 0o755))

		switch r.IntN(5) {
		case 0:
			s.must(os.RemoveAll(file))
		case 1:
			s.must(errors.Join(os.RemoveAll(file), os.Symlink(fmt.Sprint("nowhere", step), file)))
		case 2:
			s.must(os.Chmod(filepath.Dir(file), os.FileMode(0o700+r.IntN(8))))
		default:
			s.must(os.RemoveAll(file))
			s.write(name, strings.Repeat("y", 1<<r.IntN(17)))
		}
		s.deploy()
		deepest = max(deepest, len(s.current.Layers()))

		ref := s.current.Ref()
		if b, err := s.scan(); err != nil || b.image("shop").Ref() != ref {
			t.Fatalf("step %d: an unchanged folder gets another reference, or the error %v", step, err)
		}
	}

	if deepest < 3 || deepest > cluster.MaxFilesLayers {
		t.Errorf("the deepest image has %d layers", deepest)
	}
}

func TestTheLayersOfAnImageAreBounded(t *testing.T) {
	var layers []imageref.Layer
	for size := int64(1 << 29); size > 0; size /= 4 { // each is too large to be taken in by the next
		layers = append(layers[:layersToKeep(layers, size)], imageref.Layer{Size: size})
		if len(layers) > cluster.MaxFilesLayers {
			t.Fatalf("%d layers", len(layers))
		}
	}
}

func TestWhenAWholeFolderIsShipped(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*site)
		layers int
	}{
		"nothing has changed": {func(*site) {}, 1},
		"a file has changed":  {func(s *site) { s.write("0/1", "second") }, 2},
		"most has changed":    {func(s *site) { s.write("large", strings.Repeat("y", minLayered)) }, 1},
		"most is gone":        {func(s *site) { s.must(os.Remove(s.dir + "/larger")) }, 1},
		"no node has the files": {func(s *site) {
			s.write("0/1", "second")
			s.refusal = errs.NotFoundf("lost")
		}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t, 2)
			if name == "most is gone" {
				s.write("larger", strings.Repeat("z", 2*minLayered))
			}
			s.deploy()

			c.change(s)
			s.deploy()

			whole, err := Scan(t.Context(), s.dir, nil, true)
			s.must(err)
			isWhole := s.current.Ref() == whole.image("shop").Ref()
			if got := len(s.current.Layers()); got != c.layers || isWhole != (c.layers == 1) {
				t.Errorf("%d layers, want %d; the reference of the whole folder: %t", got, c.layers, isWhole)
			}
		})
	}
}

func TestAFailedComparisonEndsTheDeploy(t *testing.T) {
	s := newSite(t, 2)
	s.deploy()

	s.refusal = errors.New("connection reset")
	if _, err := s.scan(); !errors.Is(err, s.refusal) {
		t.Errorf("error %v", err)
	}
}

func TestAFileThatIsChangedBackIsShippedAgain(t *testing.T) {
	s := newSite(t, 2)
	s.deploy()
	s.write("0/1", "second")
	s.deploy()
	s.write("0/1", "first")
	s.deploy()

	top := map[string]string{}
	s.unpack(top, s.archives[s.current.Layer])
	if len(s.current.Below) != 1 || top["files/0/1"] == "" {
		t.Errorf("the file keeps the time of the first deploy: the layer above %d others has %v", len(s.current.Below), top)
	}
}

func TestACachedChecksumIsOnlyForOneVersionOfAFile(t *testing.T) {
	path, sum := t.TempDir()+"/sum", bytes.Repeat([]byte{1}, 32)
	sumCache{path, []byte("1\n")}.put(sum)

	if got := (sumCache{path, []byte("1\n")}).get(); !bytes.Equal(got, sum) {
		t.Errorf("the same version has the checksum %x", got)
	}
	if got := (sumCache{path, []byte("2\n")}).get(); got != nil {
		t.Errorf("another version has the checksum %x", got)
	}

	// A file that was just written may be written again without a trace in its times.
	s := newSite(t, 0)
	s.write("large", strings.Repeat("x", minCached))
	s.must(os.Chtimes(s.dir+"/large", time.Time{}, time.Unix(1, 0)))
	info, err := os.Lstat(s.dir + "/large")
	s.must(err)
	cache := cacheOf(entry{s.dir + "/large", &tar.Header{Size: minCached}})
	if changed, _, _ := changeTime(info); cache.path != "" && time.Since(changed) < settleTime {
		t.Error("the checksum of a new file with an old modification time is cached")
	}
}
