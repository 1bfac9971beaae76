//go:build root

package collect

import (
	"encoding/binary"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skep-dev/skep/internal/testenv"
)

// TestJournald fakes the journal in its own mount namespace, so that it does not write to the host's.
func TestJournald(t *testing.T) {
	const inside = "SKEP_TEST_JOURNAL"
	if os.Getenv(inside) == "" {
		testenv.NeedRoot(t)
		cmd := exec.Command("/proc/self/exe", "-test.run=^TestJournald$", "-test.v")
		cmd.Env = append(os.Environ(), inside+"=1")
		cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS}
		if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), "PASS: TestJournald") {
			t.Fatalf("%v\n%s", err, out)
		}
		return
	}
	if err := syscall.Mount("tmpfs", "/run", "tmpfs", 0, ""); err != nil {
		t.Fatal(err)
	}
	for _, mode := range []string{"blocking", "non-blocking"} {
		if _, err := start(t, logger(t), Journald, "mode", mode); err == nil || err.Error() != "failed to initialize logging driver: journald is not enabled on this host" {
			t.Errorf("%s, without a journal: %v", mode, err)
		}
	}
	if err := os.MkdirAll("/run/systemd/journal", 0o755); err != nil {
		t.Fatal(err)
	}
	_, got := datagrams(t, "unixgram", "/run/systemd/journal/socket")
	b := mustStart(t, Journald)
	b.write("one\n" + strings.Repeat("x", 20<<10) + "\n")
	entry := journalEntry(next(t, got))
	if entry["SYSLOG_TIMESTAMP"] == "" || entry["CONTAINER_LOG_EPOCH"] == "" {
		t.Errorf("%v", entry)
	}
	delete(entry, "SYSLOG_TIMESTAMP")
	delete(entry, "CONTAINER_LOG_EPOCH")
	id := strings.Repeat("0123456789abcdef", 4)
	if diff := cmp.Diff(map[string]string{
		"MESSAGE": "one", "PRIORITY": "6", "CONTAINER_ID": id[:12], "CONTAINER_ID_FULL": id, "CONTAINER_NAME": "box", "CONTAINER_TAG": "the tag",
		"SYSLOG_IDENTIFIER": "the tag", "IMAGE_NAME": "busybox:1", "TIER": "front", "CONTAINER_LOG_ORDINAL": "1",
	}, entry); diff != "" {
		t.Error(diff)
	}
	first, last := journalEntry(next(t, got)), journalEntry(next(t, got))
	if first["CONTAINER_PARTIAL_MESSAGE"] != "true" || last["CONTAINER_PARTIAL_LAST"] != "true" || len(first["MESSAGE"]+last["MESSAGE"]) != 20<<10 {
		t.Errorf("%v", last)
	}
	b.end(patient)
}

// journalEntry reads the journal's native protocol.
func journalEntry(msg string) map[string]string {
	entry := map[string]string{}
	for msg != "" {
		head, rest, _ := strings.Cut(msg, "\n")
		if k, v, ok := strings.Cut(head, "="); ok {
			entry[k], msg = v, rest
			continue
		}
		n := binary.LittleEndian.Uint64([]byte(rest[:8]))
		entry[head], msg = rest[8:8+n], rest[8+n+1:]
	}
	return entry
}
