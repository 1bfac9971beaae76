package layerdb

import (
	"encoding/binary"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/node/engine"
	"github.com/skep-dev/skep/internal/node/volume"
)

// Limits of one search: the entries in all and of one directory, the bytes of a path, and the databases.
const maxEntries, maxDirEntries, maxPath, maxFound = 20_000, 2_000, 512, 8

var (
	// rewrittenFiles are written at each start of a server, also if the image has its other files.
	rewrittenFiles = map[string]string{"postmaster.opts": "PostgreSQL", "WiredTiger.turtle": "MongoDB"}
	// uploadDirs are the usual names of folders for the files of users.
	uploadDirs = []string{"uploads", "upload", "media", "attachments"}
	// placeholders keep an empty directory in git.
	placeholders = []string{".keep", ".gitkeep", ".gitignore"}
)

// search is one search of a container's layer. The container may change that meanwhile, so the kernel refuses every link and
// mount on the way to a file.
type search struct {
	layer   engine.LayerDirs
	workDir string
	// created is when the container was created. Opening a file of the image for writing copies it into the layer with its
	// old time, so only a newer one has been written.
	created time.Time

	root    int
	entries int // read so far
	found   []cluster.LayerDatabase
	uploads []cluster.LayerDatabase
	// postponed has the directories that are searched after all others.
	postponed []string
}

// run searches the layer, the directories nearest to the top first.
func (s *search) run() (err error) {
	if s.root, err = openRoot(s.layer.Written); err != nil {
		return err
	}
	defer unix.Close(s.root)

	for s.postponed = []string{"/"}; len(s.postponed) > 0; {
		queue := s.postponed
		s.postponed = nil
		s.searchTrees(queue)
	}

	// Without a database, a folder with such a name may as well have temporary files.
	if len(s.found) > 0 {
		s.addUploads()
	}

	s.found = s.found[:min(len(s.found), maxFound)]
	return nil
}

// searchTrees searches directories and what is below them, as far as the limits allow.
func (s *search) searchTrees(queue []string) {
	for ; len(queue) > 0 && s.entries < maxEntries && len(s.found) < maxFound; queue = queue[1:] {
		covers := func(d cluster.LayerDatabase) bool { return cluster.Within(queue[0], d.Path) }
		if slices.ContainsFunc(s.found, covers) {
			continue
		}

		for _, dir := range s.searchDir(queue[0]) {
			if crowdedName.MatchString(path.Base(dir)) {
				s.postponed = append(s.postponed, dir)
			} else {
				queue = append(queue, dir)
			}
		}
	}
}

// addUploads adds the folders of uploads to the result, unless one of its paths lies in such a folder or contains it.
func (s *search) addUploads() {
	for _, folder := range s.uploads {
		overlaps := func(d cluster.LayerDatabase) bool {
			return cluster.Within(folder.Path, d.Path) || cluster.Within(d.Path, folder.Path)
		}
		if !slices.ContainsFunc(s.found, overlaps) {
			s.found = append(s.found, folder)
		}
	}
}

// searchDir adds the databases of a directory, and returns its subdirectories.
func (s *search) searchDir(name string) (subdirs []string) {
	dir, err := openBeneath(s.root, name, unix.O_RDONLY|unix.O_DIRECTORY)
	if err != nil { // it has been removed
		return nil
	}
	defer dir.Close()

	entries, _ := dir.ReadDir(maxDirEntries) // those before an error still count
	s.entries += len(entries) + 1
	slices.SortFunc(entries, func(a, b os.DirEntry) int { return strings.Compare(a.Name(), b.Name()) })

	var files []string
	for _, e := range entries {
		file := path.Join(name, e.Name())
		if kind, top := serverOf(file); kind != "" && s.written(dir, e.Name()) {
			s.found = append(s.found, cluster.LayerDatabase{Kind: kind, Path: top})
			if top != file {
				return nil
			}
			continue
		}

		switch {
		case len(file) > maxPath || s.isScratch(file):
		case e.IsDir():
			subdirs = append(subdirs, file)
		case e.Type().IsRegular() && s.isSQLite(dir, e.Name()) && !isDisposable(dir, e.Name()):
			files = append(files, e.Name())
		}
	}

	if len(files) > 0 && s.isForData(name) {
		s.found = append(s.found, cluster.LayerDatabase{Kind: cluster.SQLite, Path: name, Written: lastWrite(dir, files...)})
		return nil
	}

	isWritten := func(e os.DirEntry) bool { return s.written(dir, e.Name()) }
	if slices.Contains(uploadDirs, path.Base(name)) && slices.ContainsFunc(entries, isWritten) && s.isForData(name) {
		s.uploads = append(s.uploads, cluster.LayerDatabase{Kind: cluster.Uploads, Path: name})
	}

	for _, file := range files {
		s.found = append(s.found, cluster.LayerDatabase{
			Kind: cluster.SQLite, Path: path.Join(name, file), IsFile: true, Written: lastWrite(dir, file),
		})
	}

	return subdirs
}

// serverOf returns the kind of server that a file belongs to, or "", and the directory with all of that server's data.
func serverOf(file string) (kind, top string) {
	top, name := path.Dir(file), path.Base(file)

	kind, inParent := volume.ServerOf(path.Base(top), name)
	switch {
	case name == "appendonlydir": // it may lie beside the code
		top = file
	case inParent:
		top = path.Dir(top)
	case kind == "":
		kind = rewrittenFiles[name]
	}

	if top == "/" {
		return "", ""
	}
	return kind, top
}

// written reports whether the container has written an entry of a directory.
func (s *search) written(dir *os.File, name string) bool {
	st, exists := lstat(dir, name)
	return exists && s.isNew(st)
}

func (s *search) isNew(st unix.Stat_t) bool { return !time.Unix(st.Mtim.Unix()).Before(s.created) }

// isSQLite reports whether a file is a SQLite database that the container has written, and that has at least a table.
func (s *search) isSQLite(dir *os.File, name string) bool {
	const magic, smallestPage = "SQLite format 3\x00", 512

	st, exists := lstat(dir, name)
	if !exists || st.Size == 0 || st.Size%smallestPage != 0 { // so that few other files are opened
		return false
	}

	wal, hasWAL := lstat(dir, name+"-wal")
	hasCommits := hasWAL && wal.Size > 0 && s.isNew(wal)
	if !hasCommits && !s.isNew(st) {
		return false
	}

	header := make([]byte, len(magic)+2)
	if _, err := volume.ReadStart(dir, name, header); err != nil || string(header[:len(magic)]) != magic {
		return false
	}

	pageSize := int64(binary.BigEndian.Uint16(header[len(magic):]))
	if pageSize == 1 {
		pageSize = 1 << 16
	}

	return hasCommits || st.Size > pageSize // the first page has only the list of tables
}

// lastWrite returns when one of the SQLite databases of a directory was last written to.
func lastWrite(dir *os.File, names ...string) time.Time {
	var last int64
	for _, name := range names {
		for _, file := range []string{name, name + "-wal"} {
			if st, exists := lstat(dir, file); exists && st.Size > 0 {
				last = max(last, st.Mtim.Sec)
			}
		}
	}

	return time.Unix(min(last, time.Now().Unix()), 0).UTC() // the container may have set any time
}

// isForData reports whether a volume can replace a directory without hiding code: the image has nothing in it.
func (s *search) isForData(name string) bool {
	if name == "/" || cluster.Within(s.workDir, name) {
		return false
	}

	return !slices.ContainsFunc(s.layer.Image, func(layer string) bool { return hasFiles(layer, name) })
}

// hasFiles reports whether a layer has more than placeholders in a directory. It is true if that is not known.
func hasFiles(layer, name string) bool {
	root, err := openRoot(layer)
	if err != nil {
		return true
	}
	defer unix.Close(root)

	dir, err := openBeneath(root, name, unix.O_RDONLY|unix.O_DIRECTORY)
	if err != nil {
		return !os.IsNotExist(err)
	}
	defer dir.Close()

	names, _ := dir.Readdirnames(len(placeholders) + 1) // an empty directory yields io.EOF
	return slices.ContainsFunc(names, func(name string) bool { return !slices.Contains(placeholders, name) })
}

func openRoot(dir string) (int, error) {
	fd, err := unix.Open(dir, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	return fd, os.NewSyscallError("open "+dir, err)
}

func openBeneath(root int, name string, flags uint64) (*os.File, error) {
	fd, err := unix.Openat2(root, "./"+name, &unix.OpenHow{
		Flags:   flags | unix.O_CLOEXEC,
		Resolve: unix.RESOLVE_BENEATH | unix.RESOLVE_NO_SYMLINKS | unix.RESOLVE_NO_XDEV,
	})
	if err != nil {
		return nil, &os.PathError{Op: "open", Path: name, Err: err}
	}

	return os.NewFile(uintptr(fd), name), nil
}

// lstat describes a file or a directory. exists is false for all else.
func lstat(dir *os.File, name string) (st unix.Stat_t, exists bool) {
	err := unix.Fstatat(int(dir.Fd()), name, &st, unix.AT_SYMLINK_NOFOLLOW)
	kind := st.Mode & unix.S_IFMT

	return st, err == nil && (kind == unix.S_IFREG || kind == unix.S_IFDIR)
}
