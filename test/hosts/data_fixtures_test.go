package hosts

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/cluster"
)

// serverDisks returns the flags for machines whose data root is a file system of their own: ext4 or xfs.
func serverDisks(t *testing.T, fs string) []string {
	return append(smallDisks(t, skepBin()), "--daemon-arg=--fs="+fs)
}

// cutPower kills a machine with serverDisks, and drops what it has not synced.
func (f *fleet) cutPower(machine string) {
	f.t.Helper()
	disk, err := os.Open(f.disk(machine)) // keeps it mounted
	if err != nil {
		f.t.Fatal(err)
	}
	defer disk.Close()
	f.skep("machine", "kill", machine)
	const shutDown, noFlush = 0x8004587d, 2 // EXT4_IOC_SHUTDOWN, and the same for xfs
	if err := unix.IoctlSetPointerInt(int(disk.Fd()), shutDown, noFlush); err != nil {
		f.t.Fatal(err)
	}
}

// secretFile writes a file with a credential, and returns its path.
func (f *fleet) secretFile(text string) string {
	path := filepath.Join(f.t.TempDir(), "secret")
	writeFile(f.t, path, text+"\n")
	return path
}

const backupPassphrase = "the passphrase of the tests"

// passphraseFlag returns the flag with backupPassphrase.
func (f *fleet) passphraseFlag() string {
	return " --passphrase-file " + f.secretFile(backupPassphrase)
}

// addShare adds a directory that all machines see as a backup target, and returns it.
func (f *fleet) addShare(manager string) string {
	f.t.Helper()
	share := f.t.TempDir()
	f.do(manager, "backup target add"+f.passphraseFlag()+" share "+share)
	return share
}

// plainRestic returns the path of the restic that skep ships.
func plainRestic() string { return filepath.Join(repo(), "bin", "runtime", runtime.GOARCH, "restic") }

// background runs a shell command in a machine until that is removed, and returns its PID there.
func (f *fleet) background(machine, command string) string {
	f.t.Helper()
	return strings.TrimSpace(f.inside(machine, "setsid "+command+" </dev/null >/run/background.log 2>&1 & echo $!"))
}

// s3Server is SeaweedFS in a machine.
type s3Server struct{ url, flags, pid string }

// startS3 starts SeaweedFS, which needs some 15 seconds until it stores anything. Its sockets in /tmp get a directory
// of their own.
func (f *fleet) startS3(machine string) s3Server {
	f.t.Helper()
	ip, weed := f.ip(machine), condaProgram(f.t, "weed")
	script := fmt.Sprintf(`dir=%[1]s; mkdir $dir; exec 3<%[2]s; mount -t tmpfs tmpfs /tmp
		AWS_ACCESS_KEY_ID=the-access-key AWS_SECRET_ACCESS_KEY=the-secret-key exec /proc/self/fd/3 server -s3 -dir=$dir -ip=%[3]s -ip.bind=%[3]s \
		-master.peers=none -master.telemetry=false -master.volumeSizeLimitMB=256 -volume.max=100 -volume.minFreeSpace=0 \
		-s3.port=9000 -s3.port.iceberg=0`, filepath.Join(f.data(machine), "s3"), weed, ip)
	writeFile(f.t, filepath.Join(f.root, machine, "s3.sh"), script)
	return s3Server{
		url: "s3:http://" + ip + ":9000/backups/swarm-one", flags: " --access-key the-access-key --secret-key-file " + f.secretFile("the-secret-key"),
		pid: f.background(machine, "unshare -m sh "+filepath.Join(f.root, machine, "s3.sh")),
	}
}

// addS3 adds the server as a target when it is ready.
func (f *fleet) addS3(manager string, s s3Server) {
	f.t.Helper()
	f.eventually("the S3 target is added", func() string { return f.try(manager, "backup target add"+f.passphraseFlag()+s.flags+" s3 "+s.url).err })
}

// startSFTP starts OpenSSH in a machine, and returns the beginning of its URLs and the file with a key that it accepts.
func (f *fleet) startSFTP(machine string) (url, key string) {
	f.t.Helper()
	dir := f.t.TempDir()
	f.inside(machine, "cd "+dir+"; mkdir -p /run/sshd; for k in host user; do ssh-keygen -q -t ed25519 -N '' -f $k; done")
	writeFile(f.t, filepath.Join(dir, "config"), fmt.Sprintf("ListenAddress %s:2222\nHostKey %s/host\nAuthorizedKeysFile %[2]s/user.pub\n"+
		"StrictModes no\nPidFile /run/sshd.pid\nSubsystem sftp internal-sftp\n", f.ip(machine), dir))
	f.inside(machine, "/usr/sbin/sshd -f "+dir+"/config </dev/null")
	return "sftp://root@" + f.ip(machine) + ":2222/", filepath.Join(dir, "user")
}

// getList returns a list of the API, or nil if the machine cannot answer now.
func getList[T any](f *fleet, machine, path string) (list []T) {
	if code, body := f.api(machine).send("GET", path, nil); code == http.StatusOK {
		if err := json.Unmarshal(body, &list); err != nil {
			f.t.Fatal(err)
		}
	}
	return list
}

// lastTransfer returns the newest move or restore.
func (f *fleet) lastTransfer(manager string) (t cluster.TransferStatus) {
	if all := getList[cluster.TransferStatus](f, manager, "/skep/transfers"); len(all) > 0 {
		t = all[len(all)-1]
	}
	return t
}

// soon is like eventually, for a moment that passes quickly.
func (f *fleet) soon(what string, check func() bool) {
	f.t.Helper()
	for began := time.Now(); !check(); time.Sleep(2 * time.Millisecond) {
		if time.Since(began) > patience {
			f.t.Fatalf("%s: it did not happen", what)
		}
	}
}

// warns waits until the warnings of info have all the words, or until they lack the first if want is false.
func (f *fleet) warns(manager string, want bool, words ...string) {
	f.t.Helper()
	f.eventually(fmt.Sprintf("info has %q: %t", words, want), func() string {
		r := f.try(manager, "info")
		if has := !slices.ContainsFunc(words, func(w string) bool { return !strings.Contains(r.err, w) }); has != want {
			return "warnings: " + r.err
		}
		return ""
	})
}

// runsOn waits until the only task of a service runs on a node.
func (f *fleet) runsOn(manager, service, node string) {
	f.t.Helper()
	f.eventually(service+" runs on "+node, func() string {
		if all := f.tasks(manager, service, "desired-state=running"); len(all) != 1 || all[0].node != node || !strings.HasPrefix(all[0].state, "Running") {
			return fmt.Sprintf("%+v", all)
		}
		return ""
	})
}

// waitsWith waits until the task of a service that should run has an error with the words.
func (f *fleet) waitsWith(manager, service string, words ...string) {
	f.t.Helper()
	f.eventually(fmt.Sprintf("%s waits with %q", service, words), func() string {
		all := f.tasks(manager, service, "desired-state=running")
		if len(all) != 1 || slices.ContainsFunc(words, func(w string) bool { return !strings.Contains(all[0].err, w) }) {
			return fmt.Sprintf("%+v", all)
		}
		return ""
	})
}

// volumeDir returns the path of a volume's data inside its machine.
func (f *fleet) volumeDir(machine, name string) string {
	return filepath.Join(f.data(machine), "volumes", name, "_data")
}

// volumeHolder is the end of a command that creates a service which only keeps its volumes.
const volumeHolder = " --quiet --no-resolve-image --init --update-monitor 100ms --restart-delay 100ms busybox sleep 1000000"

// createIdle creates such a service, and returns the node on which it runs.
func (f *fleet) createIdle(manager, name, flags string) string {
	f.t.Helper()
	f.do(manager, "service create --detach --name "+name+" "+flags+volumeHolder)
	return f.running(manager, name, 1)[0].node
}

// other returns the one of two machines that is not given.
func other(not, a, b string) string {
	if not == a {
		return b
	}
	return a
}
