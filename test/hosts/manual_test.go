package hosts

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// managersName is the DNS name of the managers in the manual. No name server has it.
const managersName = "swarm.example.com"

// TestManual runs the commands of the manual verbatim, page by page. It is controlled by the info
// strings of the code blocks, which readers do not see:
//
//	```sh                   typed on this host
//	```sh on=m1 NODE=w1     typed on the machine m1, with w1 for the word NODE
//	```sh not-typed         left out
//	```yaml compose.yaml    written to this file, as is a Dockerfile, and a script with a path
func TestManual(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "host")
	dir := t.TempDir()
	f.env = []string{"DOCKER_CONFIG=" + t.TempDir()} // has the contexts
	// Each page uses what the earlier ones leave: getting-started.md makes the swarm, team.md deploys the stack
	// shop, and the last two remove nodes.
	for _, page := range []string{
		"README.md", "docs/getting-started.md", "docs/deploying.md", "docs/networking.md", "docs/team.md",
		"docs/monitoring.md", "docs/troubleshooting.md", "docs/compromised-server.md", "docs/maintenance.md",
	} {
		blocks := blocksOf(t, page)
		if len(blocks) == 0 {
			t.Errorf("%s has no commands", page)
		}
		for _, b := range blocks {
			if b.file != "" {
				writeFile(t, filepath.Join(dir, b.file), b.text)
				continue
			}
			if strings.Contains(b.text, managersName) {
				b.text = strings.ReplaceAll(b.text, managersName, f.ip("m1"))
			}
			f.typeBlock(dir, b)
		}
	}
}

// block is a code block of a page.
type block struct {
	at   string // page and line
	text string
	on   string // the machine to run it on; if empty, this host
	file string // the file to write it to; if empty, the block holds commands
}

var fence = regexp.MustCompile("(?ms)^```(sh|yaml|dockerfile)\\b *([^\n]*)\n(.*?)^```$")

// blocksOf returns the blocks of a page that are run or written to a file.
func blocksOf(t *testing.T, page string) (all []block) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(repo(), page))
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range fence.FindAllSubmatchIndex(text, -1) {
		language, about := string(text[m[2]:m[3]]), strings.Fields(string(text[m[4]:m[5]]))
		b := block{at: fmt.Sprintf("%s:%d", page, strings.Count(string(text[:m[0]]), "\n")+1), text: string(text[m[6]:m[7]])}
		typed := true
		for _, word := range about {
			name, value, set := strings.Cut(word, "=")
			switch {
			case language != "sh" || strings.Contains(word, "/"):
				b.file = word
			case word == "not-typed":
				typed = false
			case name == "on" && set:
				b.on = value
			case set:
				b.text = regexp.MustCompile(`\b`+regexp.QuoteMeta(name)+`\b`).ReplaceAllLiteralString(b.text, value)
			default:
				t.Fatalf("%s: what does %q mean?", b.at, word)
			}
		}
		if typed && (language == "sh" || b.file != "") {
			all = append(all, b)
		}
	}
	return all
}

// typeBlock runs a block in a shell in dir. If a block on this host sets DOCKER_HOST, the next one
// inherits it.
func (f *fleet) typeBlock(dir string, b block) {
	f.t.Helper()
	if b.on == "spare" { // a host in no swarm, for this block alone
		f.skep("machine", "create", b.on)
		defer f.skep("machine", "rm", "-f", b.on)
	}
	selected := filepath.Join(dir, "selected")
	script := "cd " + dir + "\nset -ex\n" + b.text
	args := []string{"bash", "-c", "[ ! -e " + selected + " ] || export DOCKER_HOST=$(<" + selected + ")\n" + script + "\necho $DOCKER_HOST >" + selected}
	if b.on != "" {
		args = []string{skepBin(), "machine", "ssh", b.on, "bash", "-c", script}
	}
	r := f.exec([]string{"PATH=" + filepath.Dir(skepBin()) + ":" + os.Getenv("PATH")}, args[0], args[1:]...)
	if r.exit != 0 {
		f.t.Fatalf("%s: exit %d\n%s%s", b.at, r.exit, r.out, r.err)
	}
	if testing.Verbose() {
		f.t.Logf("%s\n%s%s", b.at, r.err, r.out)
	}
}
