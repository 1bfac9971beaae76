//go:build root

package nemesis

import (
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fleet"
)

// fullDiskCases lists commands that stop or remove something. NAME is replaced by a different name in each
// row. made creates the object, and left is the expected output of last, which runs after the command.
var fullDiskCases = []struct{ made, command, last, left string }{
	{"service create --detach --name NAME skep/whoami", "service rm NAME", "ps -q --filter name=NAME.", ""},
	{"service create --detach --name NAME skep/whoami", "service scale --detach NAME=0", "ps -q --filter name=NAME.", ""},
	{"run -d --name NAME -p 80 skep/whoami", "stop -t 1 NAME", state, "exited"},
	{"run -d --name NAME --restart always skep/whoami", "stop -t 1 NAME", state, "exited"},
	{"run -d --name NAME --restart always skep/whoami", "kill NAME", state, "exited"},
	{"run -d --name NAME -p 80 skep/whoami", "restart -t 1 NAME", state, "running"},
	{"run -d --name NAME skep/whoami", "pause NAME", state, "paused"},
	{"run -d --name NAME skep/whoami", "rm -f NAME", "ps -aq --filter name=NAME", ""},
	{"run -d --rm --name NAME skep/whoami", "stop -t 1 NAME", "ps -aq --filter name=NAME", ""},
	{"create --name NAME -v /anonymous skep/whoami", "rm -v NAME", "ps -aq --filter name=NAME", ""},
	{"network create NAME", "network rm NAME", "network ls -q --filter name=NAME", ""},
	{"network create -d overlay NAME", "network rm NAME", "network ls -q --filter name=NAME", ""},
	{"volume create NAME", "volume rm NAME", "volume ls -q --filter name=NAME", ""},
	{"tag skep/whoami NAME:1", "rmi NAME:1", "images -q NAME", ""},
	{"commit base NAME:1", "rmi NAME:1", "images -q NAME", ""},
	{"run -d --name NAME skep/whoami -h", "container prune -f", "ps -aq --filter name=NAME", ""},
	{"volume create NAME", "volume prune -af", "volume ls -q --filter name=NAME", ""},
	{"network create NAME", "network prune -f", "network ls -q --filter name=NAME", ""},
	{"commit base NAME:1", "image prune -af", "images -q NAME", ""},
}

const state = "inspect --format {{.State.Status}} NAME"

// fillCompletely fills a disk until not even a one-byte file can be written. It loops because the
// file system frees the space reserved for writes once they are synced.
func fillCompletely(f *fleet.Fleet, host string) {
	f.T.Helper()
	f.Inside(host, "cd "+f.DataRoot(host)+`; n=0
		while (echo > full-$$-$n && sync full-$$-$n) 2>/dev/null; do
			cat /dev/zero >> full2 2>/dev/null
			sync full2
			n=$((n+1))
		done
		true`)
}

// checkCleanupOnFullDisk runs each of fullDiskCases on a full disk. Users must be able to stop or
// remove whatever filled it.
func checkCleanupOnFullDisk(f *fleet.Fleet, host string) {
	f.T.Helper()
	name := func(i int, line string) string { return strings.ReplaceAll(line, "NAME", "ending"+string(rune('a'+i))) }
	f.Do(host, "create --name base skep/whoami")
	for i, c := range fullDiskCases {
		f.Do(host, name(i, c.made))
	}
	for i, c := range fullDiskCases {
		if strings.HasPrefix(c.made, "service") {
			f.Running(host, name(i, "NAME"), 1)
		}
	}
	fill(f, host)
	for i, c := range fullDiskCases {
		f.T.Run(c.command, func(t *testing.T) {
			f := f.In(t)
			fillCompletely(f, host)
			f.Do(host, name(i, c.command))
			f.Eventually("it has ended", func() string {
				if got := f.Try(host, name(i, c.last)); got.Exit != 0 || strings.TrimSpace(got.Out) != c.left {
					return got.Out + got.Err
				}
				return ""
			})
		})
	}
	freeDisk(&nemesis{f: f}, host)
}
