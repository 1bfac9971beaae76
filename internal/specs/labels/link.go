package labels

import (
	"path"
	"strings"
	"unicode"
)

// maxLinks limits the entries of the label Link, and maxLinkPath the bytes of each of their paths.
const maxLinks, maxLinkPath = 32, 1024

var linkRows = []Label{{
	Name: Link, On: []Noun{Service}, Example: "/app/db.sqlite3=/data/db.sqlite3",
	parse:   func(o *Options, v string) error { return set(&o.Link, v, listUpTo(maxLinks, fileLink)) },
	Values:  "List of `PATH=TARGET`, both absolute",
	Default: "No links",
	Help: "Makes `PATH` in each container a symbolic link to `TARGET`, which must lie in a volume of the service. That keeps a SQLite " +
		"database that lies beside the code. If `TARGET` is missing, it starts as a copy of the image's file at `PATH`.",
}}

// FileLink is an entry of the label Link.
type FileLink struct{ Path, Target string }

func (l FileLink) String() string { return l.Path + "=" + l.Target }

func fileLink(s string) (FileLink, bool) {
	from, to, _ := strings.Cut(s, "=")
	return FileLink{Path: from, Target: to}, Linkable(from) && Linkable(to)
}

// Linkable reports whether the label Link can have a path: a clean absolute one without the label's separators.
func Linkable(file string) bool {
	isClean := path.IsAbs(file) && path.Clean(file) == file && file != "/" && strings.TrimSpace(file) == file
	hasSeparator := strings.ContainsAny(file, ",=") || strings.ContainsFunc(file, unicode.IsControl)

	return isClean && !hasSeparator && len(file) <= maxLinkPath
}
