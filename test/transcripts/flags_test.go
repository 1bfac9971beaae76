//go:build root

package transcripts

import (
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/client/cli/dockerlib"
)

// group holds the flags of one command. Each flag is tested by running line with the flag and its
// value in place of %s. The output must contain want, or must not if want begins with "!". A case
// may give a whole command line instead of arguments.
//
// To prove that the flag causes the output, line is also run without any flag, and it is an error
// if that satisfies want. If the effects of earlier commands persist (keeps), the baseline is the
// previous output instead.
type group struct {
	command string
	machine string
	before  string
	line    string
	after   string
	keeps   bool
	flags   []flagCase
}

type flagCase struct {
	flag    string // includes a value only if the value matters
	args    string // the flag as it is typed; a whole command line if it begins with "docker"
	want    string
	refused bool // want is the flag's name in the error
	unseen  bool // the flag has no observable effect in this test
}

// met reports whether a command succeeded and its output satisfies want.
func (c flagCase) met(b block) bool {
	want, not := strings.CutPrefix(c.want, "!")
	return b.exit == 0 && strings.Contains(b.stdout+b.stderr, want) != not
}

// TestFlags runs every flag of every swarm command. Each either works, or is refused by name and
// listed in dockerlib.Refused.
func TestFlags(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile("testdata/flags")
	if err != nil {
		t.Fatal(err)
	}
	todo := map[string]bool{}
	for l := range strings.Lines(string(text)) {
		todo[strings.TrimSpace(l)] = true
	}
	f := newFleet(t)
	f.need(t, []string{"manager1", "worker1", "worker2", "worker3"})
	defer func() {
		if t.Failed() {
			f.showLogs(t, nil)
		}
	}()
	f.swarm(t, []string{"manager1", "worker1"})
	refused := map[string]bool{}
	for _, g := range flagGroups {
		t.Run(strings.ReplaceAll(g.command, " ", "-"), func(t *testing.T) {
			if g.machine == "" {
				g.machine = "manager1"
			}
			if g.before != "" {
				f.do(t, g.machine, g.before)
			}
			without := block{exit: 1}
			if strings.Contains(g.line, "%s") {
				without = f.typeFlag(t, g, "")
			}
			for _, c := range g.flags {
				delete(todo, strings.Join(strings.Fields(g.command + " " + c.flag)[:3], " "))
				if c.refused {
					refused[g.command+" "+c.flag] = true
				}
				b := f.tryFlag(t, g, c, without)
				if g.keeps && !c.refused {
					without = b
				}
			}
		})
	}
	for _, name := range slices.Sorted(maps.Keys(todo)) {
		t.Errorf("nobody has tried %s", name)
	}
	checkRefused(t, refused)
}

// typeFlag runs a group's line with a flag.
func (f *fleet) typeFlag(t *testing.T, g group, args string) block {
	line := args
	if !strings.HasPrefix(line, "docker") {
		line = strings.ReplaceAll(g.line, "%s", args)
	}
	b := f.run(t, g.machine, line)
	if g.after != "" {
		f.run(t, g.machine, g.after)
	}
	b.command = line
	return b
}

// tryFlag tests one flag. without is the command's output without the flag.
func (f *fleet) tryFlag(t *testing.T, g group, c flagCase, without block) block {
	t.Helper()
	b := f.typeFlag(t, g, c.args)
	out := b.stdout + b.stderr
	own := strings.HasPrefix(c.args, "docker")
	switch {
	case c.refused && (b.exit == 0 || !strings.Contains(out, c.want)):
		t.Errorf("%s %s: exit %d, want a refusal that names %q\n%s$ %s", g.command, c.flag, b.exit, c.want, out, b.command)
	case c.refused:
	case !c.met(b):
		t.Errorf("%s %s: exit %d, want %q\n%s$ %s", g.command, c.flag, b.exit, c.want, out, b.command)
	case !own && !c.unseen && c.met(without):
		t.Errorf("%s %s: %q is so without it too\n%s$ %s", g.command, c.flag, c.want, out, b.command)
	}
	return b
}

// checkRefused compares the flags that are refused with the list in the reference.
func checkRefused(t *testing.T, refused map[string]bool) {
	t.Helper()
	listed := map[string]bool{}
	for _, r := range dockerlib.Refused() {
		if regexp.MustCompile(`^(swarm|node|service|network|secret|config) `).MatchString(r.Name) {
			listed[r.Name] = true
		}
	}
	for name := range refused {
		if !listed[name] {
			t.Errorf("dockerlib.Refused does not have %s, which is refused", name)
		}
	}
	for name := range listed {
		if !refused[name] {
			t.Errorf("dockerlib.Refused has %s, which no test finds refused", name)
		}
	}
}

// no is a flag that is refused; the refusal names it.
func no(flag, args, name string) flagCase {
	return flagCase{flag: flag, args: args, want: name, refused: true}
}

// ok is a flag that works.
func ok(flag, args, want string) flagCase { return flagCase{flag: flag, args: args, want: want} }

// unseen is a flag that is accepted but has no observable effect in this test.
func unseen(flag, args, want string) flagCase {
	return flagCase{flag: flag, args: args, want: want, unseen: true}
}

const (
	// ownRoot makes a root certificate as a user would.
	ownRoot    = "docker swarm ca > /dev/null; openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 3650 -subj /CN=own -keyout /tmp/skep-test-key -out /tmp/skep-test-ca 2> /dev/null; "
	createLine = "docker service create -d --no-resolve-image --replicas 0 --name f %s busybox:1 sleep 60 && docker service inspect --format '{{json .Spec}}' f"
	updateLine = "docker service update -d --no-resolve-image %s u && docker service inspect --format '{{json .Spec}}' u"
)

// created is a command line that creates f without the usual number of replicas.
func created(args string) string {
	return fmt.Sprintf("docker service create -d --no-resolve-image --name f %s busybox:1 sleep 60 && docker service inspect --format '{{json .Spec}}' f", args)
}
