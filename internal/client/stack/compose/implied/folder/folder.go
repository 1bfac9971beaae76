// Package folder reads single files of a project, as people save them. It never walks the project, so its cost does not
// depend on the project's size. It records what it was asked, so that a later run can tell whether anything has changed.
package folder

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/pelletier/go-toml/v2"
	"go.yaml.in/yaml/v3"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	"github.com/skep-dev/skep/internal/errs"
)

const (
	maxFile    = 1 << 20 // bytes
	headSize   = 4 << 10
	maxEntries = 1000 // that are read of one directory
	maxMatches = 100  // of one part of a pattern
)

// Folder is the folder of a project. Names are relative to it, with slashes. After an error its methods return zero values
// for the file concerned, and Err returns the first error.
type Folder struct {
	Dir string

	answers map[string]string // by question, which is a verb, a space and a name
	err     error
}

// New returns the folder at dir.
func New(dir string) *Folder { return &Folder{Dir: dir, answers: map[string]string{}} }

// Err returns the first error, which names its file.
func (f *Folder) Err() error { return f.err }

func (f *Folder) fail(name string, format string, args ...any) {
	if f.err == nil {
		f.err = errs.Invalidf("%s: %s", name, fmt.Sprintf(format, args...))
	}
}

// Has reports whether a file or folder exists.
func (f *Folder) Has(name string) bool { return f.answer("has "+name) != "" }

// First returns the first of some names that exists, or "".
func (f *Folder) First(names ...string) string {
	for _, name := range names {
		if f.Has(name) {
			return name
		}
	}

	return ""
}

// Text returns a file in UTF-8 with line feeds, or "" if it does not exist.
func (f *Folder) Text(name string) string { return f.answer("text " + name) }

// Head is Text for the beginning of a file that may be large, such as a lock file.
func (f *Folder) Head(name string) string { return f.answer("head " + name) }

// Glob returns the sorted names that match a pattern of path.Match, without hidden ones. It reads only the beginning of a
// very large directory.
func (f *Folder) Glob(pattern string) []string {
	return strings.FieldsFunc(f.answer("glob "+pattern), func(r rune) bool { return r == 0 })
}

// JSON decodes a file, unless it is missing.
func (f *Folder) JSON(name string, v any) { f.decode(name, v, json.Unmarshal) }

// TOML decodes a file, unless it is missing.
func (f *Folder) TOML(name string, v any) { f.decode(name, v, toml.Unmarshal) }

// YAML decodes a file, unless it is missing.
func (f *Folder) YAML(name string, v any) { f.decode(name, v, yaml.Unmarshal) }

func (f *Folder) decode(name string, v any, unmarshal func([]byte, any) error) {
	if !f.Has(name) {
		return
	}

	if err := unmarshal([]byte(f.Text(name)), v); err != nil {
		f.fail(name, "%v", err)
	}
}

// Inputs returns a checksum of the answer to each question so far.
func (f *Folder) Inputs() map[string]string {
	sums := map[string]string{}
	for question, answer := range f.answers {
		sums[question] = Sum(answer)
	}

	return sums
}

// Unchanged reports whether the folder still gives the answers for which Inputs was called.
func (f *Folder) Unchanged(inputs map[string]string) bool {
	again := New(f.Dir)
	for question := range maps.Keys(inputs) {
		if _, name, _ := strings.Cut(question, " "); !filepath.IsLocal(name) {
			return false
		}
		again.answer(question)
	}

	return again.err == nil && maps.Equal(again.Inputs(), inputs)
}

// Sum returns a short checksum, or "" for the empty text.
func Sum(text string) string {
	if text == "" {
		return ""
	}

	return fmt.Sprintf("%.8x", sha256.Sum256([]byte(text)))
}

func (f *Folder) answer(question string) string {
	answer, known := f.answers[question]
	if known {
		return answer
	}

	switch verb, name, _ := strings.Cut(question, " "); verb {
	case "has":
		if _, err := os.Stat(f.path(name)); err == nil {
			answer = "yes"
		}
	case "text":
		answer = f.read(name, maxFile)
	case "head":
		answer = f.read(name, headSize)
	case "glob":
		answer = strings.Join(f.glob(name), "\x00")
	}

	f.answers[question] = answer
	return answer
}

func (f *Folder) path(name string) string { return filepath.Join(f.Dir, filepath.FromSlash(name)) }

func (f *Folder) read(name string, limit int64) string {
	info, err := os.Stat(f.path(name))
	switch {
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, syscall.ENOTDIR):
		return ""
	case err != nil:
		f.fail(name, "%v", errors.Unwrap(err))
		return ""
	case !info.Mode().IsRegular() || limit == maxFile && info.Size() > maxFile:
		f.fail(name, "it is no plain file of at most 1 MiB")
		return ""
	}

	file, err := os.Open(f.path(name))
	if err != nil {
		f.fail(name, "%v", errors.Unwrap(err))
		return ""
	}
	defer file.Close()

	data, err := io.ReadAll(transform.NewReader(io.LimitReader(file, limit), unicode.BOMOverride(transform.Nop)))
	if err != nil || slices.Contains(data, 0) {
		f.fail(name, "it is not in UTF-8: save it with that encoding")
		return ""
	}

	return strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(string(data))
}

func (f *Folder) glob(pattern string) []string {
	found := []string{"."}
	for part := range strings.SplitSeq(pattern, "/") {
		var next []string
		for _, dir := range found {
			next = append(next, f.matches(dir, part)...)
		}

		slices.Sort(next)
		found = next[:min(len(next), maxMatches)]
	}

	return found
}

// matches returns the entries of a directory that match one part of a pattern.
func (f *Folder) matches(dir, part string) (names []string) {
	if !strings.Contains(part, "*") {
		if _, err := os.Stat(f.path(path.Join(dir, part))); err != nil {
			return nil
		}
		return []string{path.Join(dir, part)}
	}

	if info, err := os.Stat(f.path(dir)); err != nil || !info.IsDir() { // opening a pipe would block
		return nil
	}
	file, err := os.Open(f.path(dir))
	if err != nil {
		return nil
	}
	defer file.Close()

	entries, _ := file.Readdirnames(maxEntries) // those before an error still count
	for _, name := range entries {
		if matched, _ := path.Match(part, name); matched && name[0] != '.' {
			names = append(names, path.Join(dir, name))
		}
	}

	return names
}
