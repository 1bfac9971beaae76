package builder

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moby/buildkit/client"
)

// TestFilesOfAContext checks that the name of the Dockerfile may be in lower case, and that an error in
// the ignore file names its line.
func TestFilesOfAContext(t *testing.T) {
	dir := t.TempDir()
	write := func(name, text string) {
		t.Helper()
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	add := func() (client.SolveOpt, error) {
		opt := client.SolveOpt{FrontendAttrs: map[string]string{}}
		done, err := (&buildOptions{}).addContext(&opt, nil, dir)
		done()
		return opt, err
	}
	if _, err := add(); err == nil || !strings.Contains(err.Error(), filepath.Join(dir, "Dockerfile")) {
		t.Errorf("without a Dockerfile: %v", err)
	}
	for _, name := range []string{"dockerfile", "Dockerfile"} { // the second takes precedence
		write(name, "FROM scratch")
		if opt, err := add(); err != nil || opt.FrontendAttrs["filename"] != name {
			t.Errorf("%s: %+v, %v", name, opt.FrontendAttrs, err)
		}
	}
	write(".dockerignore", "# all but [these\n*\n!src\n\na[\n")
	if _, err := add(); err == nil || !strings.Contains(err.Error(), `.dockerignore, line 5: "a[": syntax error in pattern`) {
		t.Errorf("a broken pattern: %v", err)
	}
	write("Dockerfile.dockerignore", "*\n") // which is read instead
	if _, err := add(); err != nil {
		t.Error(err)
	}
}
