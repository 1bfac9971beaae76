package layerdb

import (
	"os"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/node/volume"
)

// A search skips the system's own folders, installed packages, and databases whose tables are those of a known tool.
// A word in a path only changes its order, since projects keep data in folders such as tmp.

var (
	// systemDirs have temporary files, or the state of the system and of its package manager.
	systemDirs = []string{
		"/dev", "/proc", "/sys", "/run", "/tmp", "/var/run", "/var/tmp", "/var/cache",
		"/var/lib/rpm", "/var/lib/dnf", "/usr/lib/sysimage",
	}
	// homeDirs matches a user's cache, and the default folders of npm, of browsers and of their certificates.
	homeDirs = regexp.MustCompile(
		`^/(root|home/[^/]+)/(\.cache|\.npm|\.mozilla|\.pki|\.local/share/pki|\.config/(chromium|google-chrome))(/|$)`)
	// crowdedName matches directories that often have thousands of files, which would use up the limits of a search.
	crowdedName = regexp.MustCompile(`(?i)cache|^te?mp$|^\.git$`)

	// disposableTables has all tables of each kind of SQLite database that its program creates again.
	disposableTables = [][]string{
		{"Cache", "Settings"},      // DiskCache
		{"redirects", "responses"}, // requests-cache
		{"ar_internal_metadata", "schema_migrations", "solid_cache_entries"},         // Solid Cache
		{"arc", "context", "coverage_schema", "file", "line_bits", "meta", "tracer"}, // Coverage.py
	}
	tableDefinition = regexp.MustCompile(`CREATE (?:VIRTUAL )?TABLE ([^\s(]+)`)
)

// isScratch reports whether a path is a folder of the system or of installed packages, or lies in one. The working
// directory does not, wherever it is.
func (s *search) isScratch(file string) bool {
	if path.Base(file) == "node_modules" {
		return true
	}

	if cluster.Within(s.workDir, file) {
		return false
	}

	return isOfSystem(file) && !(isOfSystem(s.workDir) && cluster.Within(file, s.workDir))
}

func isOfSystem(file string) bool {
	contains := func(dir string) bool { return cluster.Within(file, dir) }
	return slices.ContainsFunc(systemDirs, contains) || homeDirs.MatchString(file)
}

// The layout of a SQLite file, and the most that is read of it and of its log.
const (
	pageTypeOffset, leafPage = 100, 13
	maxPage, maxLog          = 1 << 16, 8 << 20
)

// isDisposable reports whether a SQLite database is known to have only the tables of a cache or a tool.
func isDisposable(dir *os.File, name string) bool {
	start := make([]byte, maxPage)
	n, _ := volume.ReadStart(dir, name, start)                    // the file may be shorter
	if n <= pageTypeOffset || start[pageTypeOffset] != leafPage { // otherwise the first page does not list all tables
		return false
	}

	tables := tablesIn(start)
	isBeatSchedule := slices.Equal(tables, []string{"Dict"}) && strings.HasPrefix(name, "celerybeat-schedule")
	isKnown := slices.ContainsFunc(disposableTables, func(known []string) bool { return slices.Equal(known, tables) })
	if !isKnown && !isBeatSchedule {
		return false
	}

	wal, hasWAL := lstat(dir, name+"-wal")
	if !hasWAL {
		return true
	}
	if wal.Size > maxLog {
		return false
	}

	log := make([]byte, wal.Size)
	_, err := volume.ReadStart(dir, name+"-wal", log)
	isNew := func(table string) bool { return !slices.Contains(tables, table) }

	return err == nil && !slices.ContainsFunc(tablesIn(log), isNew)
}

// tablesIn returns the sorted names of the tables that pages of a database define, without SQLite's own.
func tablesIn(pages []byte) (names []string) {
	for _, match := range tableDefinition.FindAllSubmatch(pages, -1) {
		if name := strings.Trim(string(match[1]), "\"'`[]"); !strings.HasPrefix(name, "sqlite_") {
			names = append(names, name)
		}
	}
	slices.Sort(names)

	return slices.Compact(names)
}
