package hosts

import (
	"bytes"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/machine"
	"github.com/skep-dev/skep/internal/testenv"
)

// cloudSubnet is the most usual private network of clouds.
const cloudSubnet = "10.0.0.0/24"

// cloudVariable is set in the process that inCloud starts.
const cloudVariable = "SKEP_TEST_IN_CLOUD"

// cloudNetwork prepares a new network namespace. All addresses outside the fleet are local, so that a query of a
// name server or a registry is refused at once.
const cloudNetwork = `set -e
ip link set lo up
ip route add local default dev lo table main
echo 0 >/proc/sys/net/ipv4/icmp_ratelimit
exec "$@"`

// inCloud runs test in a new process, whose network namespace has no link to the host's. There, the fleets
// of newCloudFleet can have cloudSubnet, whatever the host and other tests use.
func inCloud(t *testing.T, test func(t *testing.T)) {
	t.Helper()
	testenv.NeedRoot(t)
	if os.Getenv(cloudVariable) != "" {
		test(t)
		return
	}
	args := []string{"-c", cloudNetwork, "sh", os.Args[0], "-test.run=" + onlyTest(t), fmt.Sprint("-test.v=", testing.Verbose())}
	if deadline, ok := t.Deadline(); ok { // the new process times out first, and shows where it hangs
		args = append(args, fmt.Sprint("-test.timeout=", time.Until(deadline)*19/20))
	}
	cmd := exec.Command("sh", args...)
	cmd.Env = append(os.Environ(), cloudVariable+"=1")
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET}
	var out bytes.Buffer
	cmd.Stdout = io.MultiWriter(t.Output(), &out)
	cmd.Stderr = cmd.Stdout
	if err := cmd.Run(); err != nil {
		t.Fatalf("the test in %s: %v", cloudSubnet, err)
	}
	if strings.Contains(out.String(), "no tests to run") {
		t.Fatalf("%s selects no test", onlyTest(t))
	}
}

// onlyTest returns the pattern for t, and for those of its subtests that -run selects.
func onlyTest(t *testing.T) string {
	levels := strings.Split(t.Name(), "/")
	for i, name := range levels {
		levels[i] = "^" + regexp.QuoteMeta(name) + "$"
	}
	if selected := strings.Split(flag.Lookup("test.run").Value.String(), "/"); len(selected) > len(levels) {
		levels = append(levels, selected[len(levels):]...)
	}
	return strings.Join(levels, "/")
}

// newCloudFleet is like newFleet. Inside inCloud, the machines have addresses in cloudSubnet.
func newCloudFleet(t *testing.T, names ...string) *fleet {
	t.Helper()
	if os.Getenv(cloudVariable) == "" {
		return newFleet(t, names...)
	}
	f := newFleet(t)
	f.setSubnet(cloudSubnet)
	f.skep("machine", append([]string{"create"}, names...)...)
	return f
}

// setSubnet chooses the subnet of a fleet that has no machines yet, and returns the name of its bridge.
func (f *fleet) setSubnet(subnet string) (bridge string) {
	t := f.t
	t.Helper()
	stored, err := machine.OpenFleet(f.root)
	if err != nil {
		t.Fatal(err)
	}
	stored.Subnet = netip.MustParsePrefix(subnet)
	text, err := json.Marshal(stored)
	if err = errors.Join(err, os.MkdirAll(f.root, 0o711)); err != nil {
		t.Fatal(err)
	}
	writeFile(t, filepath.Join(f.root, "fleet.json"), string(text))
	return stored.Bridge
}
