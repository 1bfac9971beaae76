package checkout

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/cluster"
)

// entry describes a file, link or directory. The zero entry stands for none.
type entry struct {
	Owner
	Mode       uint32 // as in stat(2)
	Size, Time int64  // of a regular file; Time is in nanoseconds, and zero makes tree.matches read the file
	Content    string // the checksum of a regular file (empty if it is not known), or the target of a link
	Layer      string // the id of the source's layer that had the file; empty if it is not known
}

func (e entry) exists() bool        { return e.Mode != 0 }
func (e entry) is(kind uint32) bool { return e.Mode&unix.S_IFMT == kind&unix.S_IFMT }
func (e entry) permissions() uint32 { return e.Mode &^ unix.S_IFMT }

// isFile reports whether e is a regular file or a symbolic link.
func (e entry) isFile() bool { return e.is(unix.S_IFREG) || e.is(unix.S_IFLNK) }

// same reports whether two entries with checksums have the same kind and content.
func (e entry) same(other entry) bool { return e.is(other.Mode) && e.Content == other.Content }

// manifest says what the project has put into a tree. Its file has a line of JSON, and then a line for each entry:
// "file:LAYER" or "pending", mode, UID, GID, size, time, and content and path as quoted strings of Go, separated by tabs.
type manifest struct {
	Source string // Source.ID; empty after an interrupted update
	Owner  *Owner // of all the project's files; if it is nil, they have their own
	Single bool   // see Source
	// MountPoints are created by the container runtime, and are no writes.
	MountPoints []string
	Files       map[string]entry `json:"-"` // by their paths, which begin with cluster.FilesDir
	// Pending has the entries that an update is putting in place, and a zero entry for each file that it removes.
	Pending map[string]entry `json:"-"`
}

const (
	manifestFile = "manifest"
	// An imported manifest may have been written by a container.
	maxManifest, maxLine, maxEntries = 256 << 20, 1 << 20, 3 * cluster.MaxFiles
)

func (m *manifest) write(to io.Writer) error {
	w := bufio.NewWriter(to)
	err := json.NewEncoder(w).Encode(m)
	writeEntry := func(list, name string, e entry) {
		fmt.Fprintf(w, "%s\t%d\t%d\t%d\t%d\t%d\t%q\t%q\n", list, e.Mode, e.UID, e.GID, e.Size, e.Time, e.Content, name)
	}
	for name, e := range m.Files {
		writeEntry("file:"+e.Layer, name, e)
	}
	for name, e := range m.Pending {
		writeEntry("pending", name, e)
	}
	return errors.Join(err, w.Flush())
}

var errManifest = errors.New("invalid manifest")

// readHeader reads a manifest without its entries.
func readHeader(r io.Reader) (manifest, error) { return scanHeader(newScanner(r)) }

func newScanner(r io.Reader) *bufio.Scanner {
	lines := bufio.NewScanner(io.LimitReader(r, maxManifest))
	lines.Buffer(nil, maxLine)
	return lines
}

func scanHeader(lines *bufio.Scanner) (m manifest, _ error) {
	if !lines.Scan() || json.Unmarshal(lines.Bytes(), &m) != nil {
		return m, errManifest
	}
	return m, nil
}

func readManifest(r io.Reader) (manifest, error) {
	lines := newScanner(r)
	m, err := scanHeader(lines)
	if err != nil {
		return m, err
	}

	m.Files, m.Pending = map[string]entry{}, map[string]entry{}
	const colList, colMode, colUID, colGID, colSize, colTime, colContent, colPath, columns = 0, 1, 2, 3, 4, 5, 6, 7, 8
	for n := 0; lines.Scan(); n++ {
		f := strings.Split(lines.Text(), "\t")
		if len(f) != columns || n > maxEntries {
			return m, errManifest
		}
		content, contentErr := strconv.Unquote(f[colContent])
		name, err := strconv.Unquote(f[colPath])
		number := func(i int) int64 {
			value, parseErr := strconv.ParseInt(f[i], 10, 64)
			err = errors.Join(err, parseErr)
			return value
		}
		_, layer, _ := strings.Cut(f[colList], ":")
		e := entry{Owner{int(number(colUID)), int(number(colGID))}, uint32(number(colMode)), number(colSize), number(colTime), content, layer}
		if err != nil || contentErr != nil {
			return m, errManifest
		} else if f[colList] == "pending" {
			m.Pending[name] = e
		} else {
			m.Files[name] = e
		}
	}
	return m, lines.Err()
}
