package builder

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/moby/buildkit/client"

	"github.com/skep-dev/skep/internal/api/compose"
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

func TestAnIgnoreFileExcludesOrIsRefused(t *testing.T) {
	dir := t.TempDir()
	env, key, ignore := filepath.Join(dir, ".env"), filepath.Join(dir, "key"), filepath.Join(dir, ".dockerignore")
	for text, refusal := range map[string]string{
		"*\n!key\n": "", "\ufeff.env\r\nx\r\n": "", ".env\rx\r": " has CR line ends", "\xff\xfe.\x00e\x00n\x00v\x00": " is in UTF-16",
	} {
		for _, file := range []string{env, key, ignore} {
			if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		got, err := ForStacks{}.Includes(&compose.Build{Context: dir}, []string{env, key, key + ".missing", filepath.Dir(dir)})
		if refusal == "" && !slices.Equal(got, []string{key}) || refusal != "" && (err == nil || !strings.Contains(err.Error(), ignore+refusal)) {
			t.Errorf("%q: %q, %v", text, got, err)
		}
	}
}
