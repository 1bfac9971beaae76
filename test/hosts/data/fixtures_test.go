//go:build root

package data

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/test/hosts/fixtures/apiclient"
	"github.com/skep-dev/skep/test/hosts/fixtures/backups"
	"github.com/skep-dev/skep/test/hosts/fixtures/smalldisk"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// serverDisks returns the flags for machines whose data root is a file system of their own: ext4 or xfs.
func serverDisks(t *testing.T, fs string) []string {
	return append(smalldisk.Flags(t, fleet.SkepBin()), "--daemon-arg=--fs="+fs)
}

// s3Server is SeaweedFS in a machine.
type s3Server struct{ url, flags string }

func startS3(f *fleet.Fleet, machine string) s3Server {
	return s3Server{
		url:   "s3:" + backups.StartS3(f, machine) + "/backups/swarm-one",
		flags: " --access-key " + backups.AccessKey + " --secret-key-file " + backups.SecretFile(f, backups.SecretKey),
	}
}

// addS3 adds the server as a target when it is ready.
func addS3(f *fleet.Fleet, manager string, s s3Server) {
	f.T.Helper()
	f.Eventually("the S3 target is added", func() string {
		return f.Try(manager, "backup target add"+backups.PassphraseFlag(f)+s.flags+" s3 "+s.url).Err
	})
}

// lastTransfer returns the newest move or restore.
func lastTransfer(f *fleet.Fleet, manager string) (t skepapi.TransferStatus) {
	if all := apiclient.List[skepapi.TransferStatus](f, manager, "/skep/transfers"); len(all) > 0 {
		t = all[len(all)-1]
	}
	return t
}

// eventually is f.Eventually for a condition.
func eventually(f *fleet.Fleet, what string, check func() bool) {
	f.T.Helper()
	f.Eventually(what, func() string {
		if check() {
			return ""
		}
		return "it did not happen"
	})
}

// catch waits for a moment that passes quickly, and so checks at a fixed interval.
func catch(f *fleet.Fleet, what string, interval time.Duration, check func() bool) {
	f.T.Helper()
	for began := time.Now(); !check(); time.Sleep(interval) {
		if time.Since(began) > fleet.Patience {
			f.T.Fatalf("%s: it did not happen", what)
		}
	}
}

// waitsWith waits until the task of a service that should run has an error with the words.
func waitsWith(f *fleet.Fleet, manager, service string, words ...string) {
	f.T.Helper()
	f.Eventually(fmt.Sprintf("%s waits with %q", service, words), func() string {
		all := f.Tasks(manager, service, "desired-state=running")
		if len(all) != 1 || slices.ContainsFunc(words, func(w string) bool { return !strings.Contains(all[0].Err, w) }) {
			return fmt.Sprintf("%+v", all)
		}
		return ""
	})
}

// volumeDir returns the path of a volume's data inside its machine.
func volumeDir(f *fleet.Fleet, machine, name string) string {
	return filepath.Join(f.DataRoot(machine), "volumes", name, "_data")
}

// volumeHolder is the end of a command that creates a service which only keeps its volumes.
const volumeHolder = " --quiet --no-resolve-image --init --update-monitor 100ms --restart-delay 100ms busybox sleep 1000000"

// createIdle creates such a service, and returns the node on which it runs.
func createIdle(f *fleet.Fleet, manager, name, flags string) string {
	f.T.Helper()
	f.Do(manager, "service create --detach --name "+name+" "+flags+volumeHolder)
	return f.Running(manager, name, 1)[0].Node
}

// other returns the one of two machines that is not given.
func other(not, a, b string) string {
	if not == a {
		return b
	}
	return a
}
