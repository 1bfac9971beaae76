//go:build root

package builds

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/moby/docker-image-spec/specs-go/v1"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/rogpeppe/go-internal/txtar"

	"github.com/skep-dev/skep/test/hosts/fleet"
)

// buildkit is a directory with buildkitd and buildctl. If it is set, the test regenerates the
// expected digests; see `make dockerfiles`.
var buildkit = flag.String("buildkit", "", "write testdata/dockerfiles/digests with the BuildKit in this folder")

const dockerfiles = "testdata/dockerfiles"

// TestDockerfiles checks that a hundred Dockerfiles, covering all features, produce the same images
// as buildkitd: the same files in the same layers, and the same configuration. Each case is a txtar
// archive of the context, with the build options in its first line.
func TestDockerfiles(t *testing.T) {
	fleet.OnlyInLongRun(t)
	fleet.Parallel(t)
	f := fleet.New(t, "solo")
	f.Load("busybox", "solo")
	builder := skepBuilds(f)
	if *buildkit != "" {
		builder = buildkitBuilds(f)
	}
	archives, err := filepath.Glob(filepath.Join(dockerfiles, "*.txtar"))
	if err != nil || len(archives) < 100 {
		t.Fatalf("%d Dockerfiles, %v", len(archives), err)
	}
	want, err := os.ReadFile(filepath.Join(dockerfiles, "digests"))
	if err != nil && *buildkit == "" {
		t.Fatal(err)
	}
	base := layersOf(f, "busybox")
	got := make([]string, len(archives))
	t.Run("build", func(t *testing.T) { // returns when all parallel subtests are done
		for i, a := range archives {
			name := strings.TrimSuffix(filepath.Base(a), ".txtar")
			t.Run(name, func(t *testing.T) {
				fleet.Parallel(t)
				got[i] = name + " " + digestOf(t, builder, a, base) + "\n"
				if *buildkit == "" && !t.Failed() && !strings.Contains("\n"+string(want), "\n"+got[i]) {
					t.Error("BuildKit's own daemon makes something else of it; SKEP_DESCRIBE=DIR has both described")
				}
			})
		}
	})
	if *buildkit != "" && !t.Failed() {
		if err := os.WriteFile(filepath.Join(dockerfiles, "digests"), []byte(strings.Join(got, "")), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// builds is a builder: it builds the context in dir and writes the image to out.
type builds func(dir string, options []string, out string) fleet.Result

// digestOf builds an archive and returns a digest of the image's contents.
func digestOf(t *testing.T, build builds, archive string, base []digest.Digest) string {
	dir, out := t.TempDir(), filepath.Join(t.TempDir(), "image.tar")
	options := unpackContext(t, archive, dir)
	if r := build(dir, options, out); r.Exit != 0 {
		t.Fatalf("exit %d\n%s%s", r.Exit, r.Out, r.Err)
	}
	says := describe(t, out, base)
	if dir := os.Getenv("SKEP_DESCRIBE"); dir != "" {
		if err := os.WriteFile(filepath.Join(dir, filepath.Base(archive)), []byte(says), 0o600); err != nil {
			t.Error(err)
		}
	}
	return fmt.Sprintf("%x", sha256.Sum256([]byte(says)))
}

// unpackContext writes an archive's files to dir and returns the options in its first line. The
// files of a directory NAME.tar are packed into a tar file of that name.
func unpackContext(t *testing.T, archive, dir string) []string {
	t.Helper()
	a, err := txtar.ParseFile(archive)
	if err != nil {
		t.Fatal(err)
	}
	tars := map[string]*tar.Writer{}
	for _, file := range a.Files {
		if name, inner, packed := strings.Cut(file.Name, ".tar/"); packed {
			if tars[name] == nil {
				out, err := os.Create(filepath.Join(dir, name+".tar"))
				if err != nil {
					t.Fatal(err)
				}
				defer out.Close()
				tars[name] = tar.NewWriter(out)
				defer tars[name].Close()
			}
			err = tars[name].WriteHeader(&tar.Header{Name: inner, Mode: 0o644, Size: int64(len(file.Data))})
			if _, no := tars[name].Write(file.Data); err != nil || no != nil {
				t.Fatal(err, no)
			}
			continue
		}
		path := filepath.Join(dir, file.Name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, file.Data, 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	return strings.Fields(string(a.Comment))
}

func skepBuilds(f *fleet.Fleet) builds {
	return func(dir string, options []string, out string) fleet.Result {
		for i, o := range options { // paths are relative to the context
			if name, src, ok := strings.Cut(o, "src="); ok {
				options[i] = name + "src=" + filepath.Join(dir, src)
			} else if name, path, ok := strings.Cut(o, "="); ok && options[i-1] == "--build-context" {
				options[i] = name + "=" + filepath.Join(dir, path)
			} else if i > 0 && options[i-1] == "-f" {
				options[i] = filepath.Join(dir, o)
			}
		}
		return f.Try("solo", "build --progress plain --output type=oci,dest="+out, append(options, dir)...)
	}
}

// buildkitBuilds starts buildkitd on the machine and returns a builder that uses it.
func buildkitBuilds(f *fleet.Fleet) builds {
	f.T.Helper()
	root := f.T.TempDir()
	runc, err := filepath.Glob(filepath.Join(f.DataRoot("solo"), "runtime", "*", "runc"))
	if err != nil || len(runc) != 1 {
		f.T.Fatalf("runc is %v, %v", runc, err)
	}
	sock, layout := "unix://"+filepath.Join(root, "sock"), filepath.Join(root, "busybox")
	daemon := exec.Command(fleet.SkepBin(), "machine", "ssh", "solo", "PATH=$PATH:"+filepath.Dir(runc[0])+" "+filepath.Join(*buildkit, "buildkitd")+
		" --root "+root+"/root --addr "+sock+" --containerd-worker=false --oci-worker-net=host --oci-worker-snapshotter=overlayfs")
	daemon.Env = append(os.Environ(), "SKEP_MACHINES="+f.Root)
	var log bytes.Buffer
	daemon.Stdout, daemon.Stderr = &log, &log
	if err := daemon.Start(); err != nil {
		f.T.Fatal(err)
	}
	f.T.Cleanup(func() {
		f.Exec(nil, fleet.SkepBin(), "machine", "ssh", "solo", "pkill buildkitd")
		daemon.Wait()
		f.Exec(nil, "sh", "-c", "rmdir /sys/fs/cgroup/buildkit /sys/fs/cgroup/*/buildkit") // buildkitd leaves these behind
		if f.T.Failed() {
			f.T.Log(log.String())
		}
	})
	f.Do("solo", "save -o "+layout+".tar busybox")
	if r := f.Exec(nil, "sh", "-c", "mkdir "+layout+" && tar -xf "+layout+".tar -C "+layout); r.Exit != 0 {
		f.T.Fatal(r.Err)
	}
	var index ocispec.Index
	readJSON(f.T, filepath.Join(layout, "index.json"), &index)
	f.Eventually("buildkitd answers", func() string {
		return f.Exec(nil, filepath.Join(*buildkit, "buildctl"), "--addr", sock, "debug", "workers").Err
	})
	return func(dir string, options []string, out string) fleet.Result {
		args := []string{"--addr", sock, "build", "--frontend", "dockerfile.v0", "--local", "context=" + dir, "--local", "dockerfile=" + dir,
			"--oci-layout", "base=" + layout, "--opt", "context:busybox=oci-layout://base@" + index.Manifests[0].Digest.String(), "--output", "type=oci,dest=" + out}
		for o := range slices.Chunk(options, 2) {
			name, value, _ := strings.Cut(o[1], "=")
			switch o[0] {
			case "-f":
				args = append(args, "--opt", "filename="+o[1])
			case "--target":
				args = append(args, "--opt", "target="+o[1])
			case "--build-arg", "--label":
				args = append(args, "--opt", strings.TrimPrefix(o[0], "--")+":"+o[1])
			case "--build-context":
				args = append(args, "--local", name+"="+filepath.Join(dir, value), "--opt", "context:"+name+"=local:"+name)
			case "--secret":
				args = append(args, "--secret", strings.Replace(o[1], "src=", "src="+dir+"/", 1))
			}
		}
		return f.Exec(nil, filepath.Join(*buildkit, "buildctl"), args...)
	}
}

func readJSON(t *testing.T, path string, v any) {
	t.Helper()
	b, err := os.ReadFile(path)
	if err == nil {
		err = json.Unmarshal(b, v)
	}
	if err != nil {
		t.Fatalf("%s: %v", path, err)
	}
}

// layersOf returns the diff IDs of an image's layers.
func layersOf(f *fleet.Fleet, image string) []digest.Digest {
	f.T.Helper()
	var ids []digest.Digest
	if err := json.Unmarshal([]byte(f.Do("solo", "image inspect", "--format", "{{json .RootFS.Layers}}", image)), &ids); err != nil {
		f.T.Fatal(err)
	}
	return ids
}

// describe returns an image's configuration and a line for each file of each layer. It omits
// timestamps and the layers of the base image.
func describe(t *testing.T, archive string, base []digest.Digest) string {
	t.Helper()
	blobs := map[string][]byte{}
	file, err := os.Open(archive)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	eachFile(t, file, func(h *tar.Header, r io.Reader) {
		if blobs[h.Name], err = io.ReadAll(r); err != nil {
			t.Fatal(err)
		}
	})
	get := func(d digest.Digest, v any) {
		t.Helper()
		if err := json.Unmarshal(blobs["blobs/sha256/"+d.Encoded()], v); err != nil {
			t.Fatalf("%s: %v", d, err)
		}
	}
	var index ocispec.Index
	var manifest ocispec.Manifest
	var image v1.DockerOCIImage
	if err := json.Unmarshal(blobs["index.json"], &index); err != nil {
		t.Fatal(err)
	}
	get(index.Manifests[0].Digest, &manifest)
	get(manifest.Config.Digest, &image)

	var says strings.Builder
	config, err := json.MarshalIndent(image.Config, "", " ")
	if err != nil {
		t.Fatal(err)
	}
	says.Write(config)
	for i, l := range manifest.Layers {
		if slices.Contains(base, image.RootFS.DiffIDs[i]) {
			continue
		}
		z, err := gzip.NewReader(bytes.NewReader(blobs["blobs/sha256/"+l.Digest.Encoded()]))
		if err != nil {
			t.Fatal(err)
		}
		fmt.Fprintf(&says, "\nlayer\n")
		var lines []string
		eachFile(t, z, func(h *tar.Header, r io.Reader) {
			sum := sha256.New()
			if _, err := io.Copy(sum, r); err != nil {
				t.Fatal(err)
			}
			lines = append(lines, fmt.Sprintf("%s %c %o %d:%d %d %s %x %v", h.Name, h.Typeflag, h.Mode, h.Uid, h.Gid, h.Size, h.Linkname, sum.Sum(nil)[:8], attributes(h)))
		})
		slices.Sort(lines)
		says.WriteString(strings.Join(lines, "\n"))
	}
	return says.String()
}

func eachFile(t *testing.T, r io.Reader, do func(*tar.Header, io.Reader)) {
	t.Helper()
	for files := tar.NewReader(r); ; {
		h, err := files.Next()
		if errors.Is(err, io.EOF) {
			return
		}
		if err != nil {
			t.Fatal(err)
		}
		do(h, files)
	}
}

// attributes returns a file's extended attributes, sorted.
func attributes(h *tar.Header) (all []string) {
	for k, v := range h.PAXRecords {
		if strings.HasPrefix(k, "SCHILY.xattr.") {
			all = append(all, k+"="+v)
		}
	}
	slices.Sort(all)
	return all
}
