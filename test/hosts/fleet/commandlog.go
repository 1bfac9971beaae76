package fleet

import (
	"flag"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
)

// maxLoggedCommands is how many commands a failed test shows.
const maxLoggedCommands = 20

// commandLog has the last commands of a test with their results. A failed test logs them after its errors, so that a log
// which is cut still has the reason. It is safe for concurrent use.
type commandLog struct {
	t       *testing.T
	mu      sync.Mutex
	entries []loggedCommand
}

type loggedCommand struct{ command, result string }

func newCommandLog(t *testing.T) *commandLog {
	c := &commandLog{t: t}
	t.Cleanup(func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if t.Failed() && len(c.entries) > 0 {
			var b strings.Builder
			for _, e := range c.entries {
				fmt.Fprintf(&b, "\n%s\n%s", e.command, e.result)
			}
			t.Log("--- the last commands" + b.String())
		}
	})
	return c
}

// Verbose reports whether go test has -v. Unlike testing.Verbose, it is false with -json.
func Verbose() bool { return flag.Lookup("test.v").Value.String() == "true" }

// add records a command. Of one that is repeated, as in a poll, only the last result stays. If Verbose is true, it logs
// every command at once.
func (c *commandLog) add(command string, r Result) {
	c.t.Helper()
	e := loggedCommand{command, fmt.Sprintf("%s%s[exit %d]", r.Out, r.Err, r.Exit)}
	if Verbose() {
		c.t.Logf("%s\n%s", e.command, e.result)
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.entries = append(slices.DeleteFunc(c.entries, func(old loggedCommand) bool { return old.command == command }), e)
	c.entries = c.entries[max(0, len(c.entries)-maxLoggedCommands):]
}
