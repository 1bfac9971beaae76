package data

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/test/hosts/fixtures/apiclient"
	"github.com/skep-dev/skep/test/hosts/fixtures/backups"
	"github.com/skep-dev/skep/test/hosts/fixtures/conda"
	"github.com/skep-dev/skep/test/hosts/fixtures/smalldisk"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// serverDisks returns the flags for machines whose data root is a file system of their own: ext4 or xfs.
func serverDisks(t *testing.T, fs string) []string {
	return append(smalldisk.Flags(t, fleet.SkepBin()), "--daemon-arg=--fs="+fs)
}

// cutPower kills a machine with serverDisks, and drops what it has not synced.
func cutPower(f *fleet.Fleet, machine string) {
	f.T.Helper()
	disk, err := os.Open(f.Disk(machine)) // keeps it mounted
	if err != nil {
		f.T.Fatal(err)
	}
	defer disk.Close()
	f.Skep("machine", "kill", machine)
	const shutDown, noFlush = 0x8004587d, 2 // EXT4_IOC_SHUTDOWN, and the same for xfs
	if err := unix.IoctlSetPointerInt(int(disk.Fd()), shutDown, noFlush); err != nil {
		f.T.Fatal(err)
	}
}

// s3Server is SeaweedFS in a machine.
type s3Server struct{ url, flags, pid string }

// startS3 starts SeaweedFS, which needs some 15 seconds until it stores anything. Its sockets in /tmp get a directory
// of their own.
func startS3(f *fleet.Fleet, machine string) s3Server {
	f.T.Helper()
	ip, weed := f.IP(machine), conda.Program(f.T, "weed")
	script := fmt.Sprintf(`dir=%[1]s; mkdir $dir; exec 3<%[2]s; mount -t tmpfs tmpfs /tmp
		AWS_ACCESS_KEY_ID=the-access-key AWS_SECRET_ACCESS_KEY=the-secret-key exec /proc/self/fd/3 server -s3 -dir=$dir -ip=%[3]s -ip.bind=%[3]s \
		-master.peers=none -master.telemetry=false -master.volumeSizeLimitMB=256 -volume.max=100 -volume.minFreeSpace=0 \
		-s3.port=9000 -s3.port.iceberg=0`, filepath.Join(f.DataRoot(machine), "s3"), weed, ip)
	fleet.WriteFile(f.T, filepath.Join(f.Root, machine, "s3.sh"), script)
	return s3Server{
		url: "s3:http://" + ip + ":9000/backups/swarm-one", flags: " --access-key the-access-key --secret-key-file " + backups.SecretFile(f, "the-secret-key"),
		pid: f.Background(machine, "unshare -m sh "+filepath.Join(f.Root, machine, "s3.sh")),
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
func lastTransfer(f *fleet.Fleet, manager string) (t cluster.TransferStatus) {
	if all := apiclient.List[cluster.TransferStatus](f, manager, "/skep/transfers"); len(all) > 0 {
		t = all[len(all)-1]
	}
	return t
}

// soon is like Eventually, for a moment that passes quickly.
func soon(f *fleet.Fleet, what string, check func() bool) {
	f.T.Helper()
	for began := time.Now(); !check(); time.Sleep(2 * time.Millisecond) {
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
