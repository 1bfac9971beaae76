package embedded

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"debug/elf"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"os"
	"path"
	"runtime"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/testenv"
)

// machines are the ELF machines of the architectures that have a directory.
var machines = map[string]elf.Machine{"amd64": elf.EM_X86_64, "arm64": elf.EM_AARCH64}

// TestProgramsAreForTheirArchitecture checks the ELF headers of all programs in each architecture's directory,
// including those in images, whichever architecture was built last.
func TestProgramsAreForTheirArchitecture(t *testing.T) {
	for arch, machine := range machines {
		t.Run(arch, func(t *testing.T) {
			files, err := fs.Glob(os.DirFS("."), arch+"/*/*.gz")
			if err != nil {
				t.Fatal(err)
			}
			if len(files) == 0 {
				t.Skipf("nothing was built for %s: GOARCH=%[1]s make runtime", arch)
			}
			for _, name := range files {
				checked := check(t, name, unzip(t, os.DirFS("."), name), arch, machine)
				if !checked {
					t.Errorf("%s has no program", name)
				}
			}
		})
	}
}

// TestAProgramEmbedsItsOwnArchitecture compares what this test itself embeds.
func TestAProgramEmbedsItsOwnArchitecture(t *testing.T) {
	for name, files := range map[string]fs.FS{"runc.gz": Runtime(), "whoami.tar.gz": Whoami()} {
		if _, err := fs.Stat(files, name); errors.Is(err, fs.ErrNotExist) {
			testenv.Missing(t, "this was built without %s: make runtime", name)
		}
		if !check(t, name, unzip(t, files, name), runtime.GOARCH, machines[runtime.GOARCH]) {
			t.Errorf("%s has no program", name)
		}
	}
}

func unzip(t *testing.T, files fs.FS, name string) []byte {
	t.Helper()
	f, err := files.Open(name)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	z, err := gzip.NewReader(f)
	if err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	data, err := io.ReadAll(z)
	if err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	return data
}

// check checks the architecture of a program, of the programs in a tar, or of an image's configuration. It
// reports whether it found a program.
func check(t *testing.T, name string, data []byte, arch string, machine elf.Machine) (found bool) {
	t.Helper()
	switch {
	case bytes.HasPrefix(data, []byte(elf.ELFMAG)):
		f, err := elf.NewFile(bytes.NewReader(data))
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if f.Machine != machine {
			t.Errorf("%s is for %s, not for %s", name, f.Machine, machine)
		}
		for _, p := range f.Progs {
			if p.Type == elf.PT_INTERP {
				t.Errorf("%s is not static: the host's libraries may be too old for it, or not there", name)
			}
		}
		return true
	case path.Base(name) == "config.json":
		var config struct{ Architecture string }
		if err := json.Unmarshal(data, &config); err != nil || config.Architecture != arch {
			t.Errorf("%s says %q, not %q: %v", name, config.Architecture, arch, err)
		}
	case strings.HasSuffix(strings.TrimSuffix(name, ".gz"), ".tar"):
		for r := tar.NewReader(bytes.NewReader(data)); ; {
			h, err := r.Next()
			if errors.Is(err, io.EOF) {
				return found
			}
			if err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			inner, err := io.ReadAll(r)
			if err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			found = check(t, name+"/"+h.Name, inner, arch, machine) || found
		}
	}
	return false
}
