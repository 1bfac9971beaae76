// Package dbguard keeps a second server from starting on the files of a database. Containers do not see each other's
// processes, so the lock files of most servers do not protect them.
package dbguard

import (
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/engine/record"
	"github.com/skep-dev/skep/internal/node/engine/spec"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/statustext"
)

// Volumes describes the volumes of a host.
type Volumes interface {
	// Content returns the kind of server whose files a folder of a volume has, or "". fresh means that the volume is
	// new or empty.
	Content(name, subpath string) (database string, fresh bool)
}

// Guard admits the starts of one engine's containers.
type Guard struct {
	Records interface{ All() []record.Record }
	Volumes Volumes // if it is nil, all are admitted
	// Programs returns the names of a running container's processes. It may be nil.
	Programs func(record.Record) []string

	mu       sync.Mutex
	starting map[string]record.Record // by id
}

// On a fresh volume, the first container gets this long to create its files before another of its program starts. The
// longer time is for a program that is known to be a server.
const headStart, serverHeadStart = 5 * time.Second, time.Minute

// Admit returns an error if a container would be a second server on one of its volumes. The error is
// errdefs.ErrUnavailable if that is not known yet. Otherwise the caller starts the container, and then calls done.
func (g *Guard) Admit(rec record.Record) (done func(), err error) {
	if g.Volumes == nil || !slices.ContainsFunc(rec.Mounts, writesVolume) || sharesData(rec) {
		return func() {}, nil
	}
	others := g.enter(rec)
	done = func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		delete(g.starting, rec.ID)
	}
	for _, m := range rec.Mounts {
		if found := g.check(rec, m, others); err == nil || errdefs.IsConflict(found) { // a conflict takes precedence
			err = found
		}
	}
	if err != nil {
		done()
		return nil, err
	}
	return done, nil
}

// enter counts a container as running from now on. It returns the others that run or are starting, except those with the
// label labels.ShareData.
func (g *Guard) enter(rec record.Record) (others []record.Record) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, other := range g.Records.All() {
		if early, found := g.starting[other.ID]; found {
			others = append(others, early)
		} else if s := other.State.Status; s == container.StateRunning || s == container.StatePaused {
			others = append(others, other)
		}
	}
	if g.starting == nil {
		g.starting = map[string]record.Record{}
	}
	rec.State.Started = time.Now()
	g.starting[rec.ID] = rec
	return slices.DeleteFunc(others, func(other record.Record) bool { return other.ID == rec.ID || sharesData(other) })
}

// check is Admit for one mount.
func (g *Guard) check(rec record.Record, m record.Mount, others []record.Record) error {
	if !writesVolume(m) {
		return nil
	}
	isCopy := m.Files != "" // the subpath of a copy of shipped files changes at the start, so it is not compared
	sameVolume := func(x record.Mount) bool { return writesVolume(x) && x.Name == m.Name }
	sameFolder := func(x record.Mount) bool {
		return sameVolume(x) && (isCopy || path.Clean(spec.Subpath(x)) == path.Clean(spec.Subpath(m)))
	}
	running := map[string]string{} // the family of each container's server, by the container's name
	for _, o := range others {
		if slices.ContainsFunc(o.Mounts, sameVolume) && g.serverIn(o) != "" {
			running[o.Name] = g.serverIn(o)
		}
	}
	// Beside a known server, all other programs are its tools or applications.
	serverRuns := len(running) > 0
	// twins are the containers that run the same program as rec on the same folder.
	twins := slices.DeleteFunc(slices.Clone(others), func(o record.Record) bool {
		mayBeServer := !serverRuns || running[o.Name] != ""
		sameProgram := sameFamily(serverOf(rec), running[o.Name]) || mayBeServer && sameCommand(rec, o)
		return !sameProgram || !slices.ContainsFunc(o.Mounts, sameFolder)
	})
	if len(twins) == 0 {
		return nil
	}
	first := slices.MinFunc(twins, func(a, b record.Record) int { return a.State.Started.Compare(b.State.Started) })
	// On a fresh volume, the first twin gets time to create the files that show whether it is a database. If no server is
	// recognized, only tasks of the swarm wait for that.
	switch database, fresh := g.Volumes.Content(m.Name, spec.Subpath(m)); {
	case database != "":
		return errs.Conflictf("volume %s has the files of %s, and the container %s already runs the same program on them. A second "+
			"server would destroy them. Only if the program is no database server, set the label %s=true",
			m.Name, database, first.Name, labels.ShareData)
	case fresh && (serverRuns && time.Since(first.State.Started) < serverHeadStart || rec.Swarm && time.Since(first.State.Started) < headStart):
		return statustext.WaitsForf("%s to set up the new volume %s", first.Name, m.Name)
	}
	return nil
}

func writesVolume(m record.Mount) bool { return m.Type == mount.TypeVolume && m.RW }

func sharesData(rec record.Record) bool { return labels.Parse(rec.Config.Labels).ShareData }

// sameCommand reports whether two containers have one command line that does more than wait for a user.
func sameCommand(a, b record.Record) bool {
	words := command(a)
	switch path.Base(words[0]) {
	case "sleep", "tail":
		return false
	case "sh", "ash", "bash":
		if len(words) == 1 {
			return false
		}
	}
	return slices.Equal(words, command(b))
}

// command returns the command line of a container, without the script by which an image prepares a program.
func command(rec record.Record) []string {
	if isEntrypoint(rec.Path) && len(rec.Args) > 0 && !strings.HasPrefix(rec.Args[0], "-") {
		return rec.Args
	}
	return append([]string{rec.Path}, rec.Args...)
}

func isEntrypoint(program string) bool { return strings.Contains(path.Base(program), "entrypoint") }

// servers has the family of each known program. Those of a family open the same files.
var servers = map[string]string{
	"postgres": "postgres", "postmaster": "postgres",
	"mysqld": "mysql", "mysqld_safe": "mysql", "mariadbd": "mysql", "mariadbd-safe": "mysql",
	"redis-server": "redis", "valkey-server": "redis",
	"mongod": "mongo", "etcd": "etcd", "rabbitmq-server": "rabbitmq",
}

// anyServer is the family of a container that has only options as its command. Official images give them to their server.
const anyServer = "any"

// serverOf returns the family of the server that a container's command starts: a value of servers, anyServer, or "" if
// it recognizes none.
func serverOf(rec record.Record) string {
	words := command(rec)
	if path.Base(words[0]) == "docker-entrypoint.sh" && len(words) > 1 { // command keeps the script only if an option follows it
		return anyServer
	}
	for _, found := range commandWord.FindAllStringSubmatch(inlineScript(words), -1) {
		if family := servers[path.Base(found[1])]; family != "" {
			return family
		}
	}
	return servers[path.Base(words[0])]
}

// shellWithScript matches a command up to the script that a shell takes after an option such as -c or -ec. Other options
// may come before and after that one, also with a value, as in "-o pipefail".
var shellWithScript = regexp.MustCompile(`^(?:\S*/)?(?:a|ba|da|k|mk|z)?sh` + shellOptions + ` -\w*c\w*` + shellOptions + ` `)

const shellOptions = `(?: [-+]\w*[oO] \w+| [-+][-\w]+)*`

// inlineScript returns the script that a command gives to a shell, or "".
func inlineScript(words []string) string {
	line := strings.Join(words, " ")
	if start := shellWithScript.FindString(line); start != "" {
		return line[len(start):]
	}
	return ""
}

// commandWord finds the programs of a shell script, behind what usually starts them.
var commandWord = regexp.MustCompile(`(?:^|[;&|\n])\s*(?:(?:exec|\w+=\S*|(?:gosu|su-exec) \S+|\S*entrypoint\S*)\s+)*([\w./-]+)`)

// serverIn is serverOf for a container that runs, whose command may have started a server.
func (g *Guard) serverIn(rec record.Record) string {
	if family := serverOf(rec); family != "" || g.Programs == nil {
		return family
	}
	for _, program := range g.Programs(rec) {
		if family := servers[program]; family != "" {
			return family
		}
	}
	return ""
}

// sameFamily reports whether two results of serverOf may be servers that open the same files.
func sameFamily(a, b string) bool {
	return a != "" && b != "" && (a == b || a == anyServer || b == anyServer)
}
