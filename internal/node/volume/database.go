package volume

import (
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// databaseFiles are the names by which the directory of a server is recognised. If dir is empty,
// the directory may have any name.
var databaseFiles = []struct{ kind, dir, name string }{
	{"PostgreSQL", "", "PG_VERSION"},
	{"MariaDB", "", "aria_log_control"},
	{"MySQL", "", "ibdata1"},
	{"MongoDB", "", "WiredTiger"},
	{"Redis", "", "appendonly.aof"},
	{"Redis", "", "appendonlydir"},
	{"etcd", "member", "wal"},
	{"RabbitMQ", "msg_stores", "vhosts"},
}

// hasRedisDump reports whether a directory has the only file that a Redis without its append-only file writes.
func hasRedisDump(dir *os.File) bool {
	magic := make([]byte, 5)
	_, err := ReadStart(dir, "dump.rdb", magic)

	return err == nil && (string(magic) == "REDIS" || string(magic) == "VALKE") // Valkey 9 writes its own name
}

// database is the server whose files a search has found. If there is none, it is zero.
type database struct {
	kind     string // of databaseFiles
	volatile bool   // see cluster.VolumeCopy
}

func (d database) isDurable() bool { return d.kind != "" && !d.volatile }

func (d database) endsSearch() bool { return d.kind != "" && d.kind != "Redis" }

const (
	// Limits of one search: the depth, the directories in all, and the entries that are read of each.
	searchDepth, searchDirs, searchEntries = 4, 64, 256
	// maxSubdirs keeps a search out of wide trees such as uploads. It does not apply to the top of a volume.
	maxSubdirs = 16
	// A search of more than cheapDirs directories is repeated only after slowSearch, once the containers of the
	// volume are older than startupTime.
	cheapDirs               = 8
	slowSearch, startupTime = time.Minute, 10 * time.Minute
)

// DatabaseFinder tracks which volumes of a Store have the files of a database server. It is for one goroutine.
type DatabaseFinder struct {
	Store    *Store
	searches map[string]*search // by volume
}

// search is the last search of a volume.
type search struct {
	database
	copyID  string
	version int  // see cluster.VolumeCopy.DatabaseVersion
	empty   bool // see cluster.VolumeCopy
	holders []string
	since   time.Time // when holders last changed
	next    time.Time // the earliest repetition while they stay the same
}

// Fill sets Database, DatabaseVersion and Empty in the volumes of a report, and tracks these volumes from then on.
func (f *DatabaseFinder) Fill(volumes []nodeapi.ReportedVolume) {
	searches := map[string]*search{}
	for i, v := range volumes {
		if v.External {
			continue
		}
		s := f.searches[v.Name]
		if s == nil || s.copyID != v.ID {
			s = &search{copyID: v.ID}
			s.run(f.Store, v.Name)
		}
		searches[v.Name], volumes[i].Database, volumes[i].Empty = s, s.kind, s.empty
		volumes[i].DatabaseVersion, volumes[i].Volatile = s.version, s.volatile
	}
	f.searches = searches
}

// Searches says which volumes DatabaseFinder.Refresh searches.
type Searches bool

// The selections.
const (
	AllSearches Searches = true
	DueSearches Searches = false // large volumes are searched less often
)

// Refresh searches the volumes that containers may have changed, and reports whether a result differs.
func (f *DatabaseFinder) Refresh(which Searches) (changed bool) {
	for name, s := range f.searches {
		holders, before := f.Store.using.of(name), *s
		due := which == AllSearches || !time.Now().Before(s.next)
		if !slices.Equal(holders, s.holders) || len(holders) > 0 && due {
			s.run(f.Store, name)
		}
		changed = changed || s.database != before.database || s.version != before.version || s.empty != before.empty
	}
	return changed
}

// run searches a volume, stores the result in s, and sets the time of the next search.
func (s *search) run(store *Store, name string) {
	data, err := store.Data(name)
	if err != nil { // the volume has been removed
		return
	}
	now, holders := time.Now(), store.using.of(name)
	if !slices.Equal(holders, s.holders) {
		s.holders, s.since = holders, now
	}
	found, dirs := findDatabase(data.Path, ".")
	replacesFolder := data.Labels[cluster.LabelFolder] != "" // the volume stands for a folder of a project
	s.database, s.next, s.empty = found, now, replacesFolder && isEmpty(data.Path)
	s.version = 0
	if s.kind == "PostgreSQL" {
		s.version = postgresVersion(data.Path)
	}
	if dirs > cheapDirs && now.Sub(s.since) > startupTime {
		s.next = now.Add(slowSearch)
	}
}

// freshTime is how long a volume counts as new.
const freshTime = time.Minute

// Content returns the kind of server whose files are at or below subpath in a volume, or "". fresh means that the volume is
// new or empty. It finds no files in a volume that is neither on the disk nor mounted. It implements dbguard.Volumes.
func (c Contents) Content(name, subpath string) (kind string, fresh bool) {
	s := c.Store
	r, err := s.read(name)
	if err != nil || r.Driver != "" { // a volume with a driver belongs to a plugin
		return "", false
	} else if cluster.IsCopy(name) { // a copy is never fresh, since it begins with the project's files
		found, _ := findDatabase(s.dataOf(r), ".")
		return found.kind, false
	}
	found, _ := findDatabase(s.dataOf(r), path.Clean(subpath))
	return found.kind, time.Since(r.Created) < freshTime || isEmpty(s.dataOf(r))
}

// findDatabase returns the server whose files are nearest to a folder of a volume, and the number of
// directories that it has searched. Redis counts only if there is no other server, since its data has less protection.
func findDatabase(dataPath, folder string) (found database, dirs int) {
	root, err := unix.Open(dataPath, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return found, 0
	}
	defer unix.Close(root)

	for queue := []string{folder}; !found.endsSearch() && dirs < min(len(queue), searchDirs); dirs++ {
		server, subdirs := searchDir(root, queue[dirs])
		if server.endsSearch() || server.kind != "" && !found.isDurable() {
			found = server
		}
		if isTop := dirs == 0; isTop || len(subdirs) <= maxSubdirs {
			queue = append(queue, subdirs...)
		}
	}
	return found, dirs
}

// postgresVersion returns the highest N for which the folder N/docker of a volume has the files of PostgreSQL, or 0.
func postgresVersion(dataPath string) (version int) {
	root, err := unix.Open(dataPath, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return 0
	}
	defer unix.Close(root)

	_, subdirs := searchDir(root, ".")
	for _, dir := range subdirs {
		if n, _ := strconv.Atoi(path.Base(dir)); n > version {
			if found, _ := searchDir(root, dir+"/docker"); found.kind == "PostgreSQL" {
				version = n
			}
		}
	}

	return version
}

// searchDir returns the server whose files a directory below root has and, unless that ends the search, its
// subdirectories. A container may change them meanwhile, so the kernel refuses every link and mount on the way.
func searchDir(root int, name string) (found database, subdirs []string) {
	fd, err := unix.Openat2(root, name, &unix.OpenHow{
		Flags:   unix.O_RDONLY | unix.O_DIRECTORY | unix.O_CLOEXEC,
		Resolve: unix.RESOLVE_BENEATH | unix.RESOLVE_NO_SYMLINKS | unix.RESOLVE_NO_XDEV,
	})
	if err != nil {
		return found, nil
	}
	dir := os.NewFile(uintptr(fd), name)
	defer dir.Close()
	for _, file := range databaseFiles {
		if file.dir != "" && file.dir != path.Base(name) {
			continue
		}
		var st unix.Stat_t
		if unix.Fstatat(fd, file.name, &st, unix.AT_SYMLINK_NOFOLLOW) == nil && st.Mode&unix.S_IFMT != unix.S_IFLNK {
			found = database{kind: file.kind}
		}
		if found.endsSearch() {
			return found, nil
		}
	}
	if found.kind == "" && hasRedisDump(dir) {
		found = database{kind: "Redis", volatile: true}
	}

	if strings.Count(name, "/") >= searchDepth {
		return found, nil
	}
	entries, _ := dir.ReadDir(searchEntries) // those before an error still count
	for _, e := range entries {
		if e.IsDir() {
			subdirs = append(subdirs, name+"/"+e.Name())
		}
	}
	slices.Sort(subdirs)
	return found, subdirs
}
