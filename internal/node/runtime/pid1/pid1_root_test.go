//go:build root

package pid1

import (
	"bufio"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/testenv"
)

// TestOrphansAreReaped gives the init a PID namespace of its own, in which orphans become its
// children.
func TestOrphansAreReaped(t *testing.T) {
	testenv.NeedRoot(t)
	// /proc is the host's, so it shows the orphan's PID outside the namespace.
	cmd := command(`(sh -c 'read -r pid rest </proc/self/stat; echo $pid' &); read -r wait`)
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWPID}
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	lines := bufio.NewScanner(out)
	if !lines.Scan() {
		t.Fatal("no orphan was started")
	}
	orphan := "/proc/" + lines.Text()
	for { // until the test times out
		if _, err := os.Stat(orphan); os.IsNotExist(err) {
			break
		}
		time.Sleep(10 * time.Millisecond)
	}
	if err := in.Close(); err != nil {
		t.Fatal(err)
	}
	_ = cmd.Wait()
}
