//go:build root

package manual

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fleet"
)

// managersName is the DNS name of the managers in the manual. No name server has it.
const managersName = "swarm.example.com"

// TestManual runs the commands of the manual verbatim, page by page. It is controlled by the info
// strings of the code blocks, which readers do not see:
//
//	```sh                   typed on this host
//	```sh on=m1 NODE=w1     typed on the machine m1, with w1 for the word NODE
//	```sh not-typed         left out
//	```sh unwell            `skep status` may exit with 2
//	```yaml compose.yaml    written to this file, as are a Dockerfile, a Procfile, and a script with a path
func TestManual(t *testing.T) {
	fleet.ParallelLong(t)
	f := fleet.New(t, "host")
	dir := t.TempDir()
	f.Env = []string{"DOCKER_CONFIG=" + t.TempDir()} // has the contexts
	// Each page uses what the earlier ones leave: try-it-locally.md makes the swarm, the colleague deploys the
	// stack shop, and the last three remove nodes.
	for _, page := range []string{
		"README.md", "docs/start/try-it-locally.md", "docs/apps/deploy.md", "docs/operate/networks.md",
		colleaguePart, "docs/operate/team.md", "docs/operate/status.md", "docs/operate/troubleshooting.md",
		compromisedPart, "docs/operate/servers.md", "docs/operate/disaster-recovery.md",
	} {
		blocks := blocksOf(t, page)
		if len(blocks) == 0 {
			t.Errorf("%s has no commands", page)
		}
		if page == colleaguePart {
			blocks = append(append([]block{sealShop}, blocks...), deployAsColleague)
		}
		for _, b := range blocks {
			if b.file != "" {
				fleet.WriteFile(t, filepath.Join(dir, b.file), b.text)
				continue
			}
			if strings.Contains(b.text, managersName) {
				b.text = strings.ReplaceAll(b.text, managersName, f.IP("m1"))
			}
			typeBlock(f, dir, b)
		}
	}
}

// The pages assume a sealed stack shop, which these blocks make before and after the colleague gets access.
var (
	sealShop          = block{at: "the seal", text: "skep stack seal shop --host-name shop.example.com --memory 2g --cpus 1\n"}
	deployAsColleague = block{at: "the colleague's deploy", text: `cat >compose.yaml <<END
services:
  web:
    image: skep/whoami
    deploy: {replicas: 2, labels: {skep.http.host: shop.example.com}}
END
skep --context shop stack deploy shop
skep --context shop service ls | grep 'shop_web .* 2/2'
`}
)

// block is a code block of a page.
type block struct {
	at   string // page and line
	text string
	on   string // the machine to run it on; if empty, this host
	file string // the file to write it to; if empty, the block holds commands
}

var fence = regexp.MustCompile("(?ms)^```(sh|yaml|dockerfile|procfile)\\b *([^\n]*)\n(.*?)^```$")

// These parts of pages need another swarm, or another moment, than the rest of their page. A part is named
// PAGE#HEADING and ends where the next one begins. The name of the page stands for what precedes its first part.
const (
	colleaguePart    = "docs/start/staging-and-team.md#Give a colleague access"
	hooksPart        = "docs/apps/deploy.md#Run a command before or after an update"
	newImagesPart    = "docs/apps/git-and-ci.md#Deploy new images automatically"
	certificatesPart = "docs/apps/https.md#Get certificates"
	proxyPart        = "docs/apps/https.md#Run behind a CDN or load balancer"
	alertsPart       = "docs/operate/status.md#Get a message when something is wrong"
	compromisedPart  = "docs/operate/disaster-recovery.md#Recover from a compromised server"
)

var parts = []string{colleaguePart, hooksPart, newImagesPart, certificatesPart, proxyPart, alertsPart, compromisedPart}

// partAt returns the name of the part that an offset in the text of a page is in.
func partAt(page string, text []byte, offset int) string {
	part := page
	for line := range strings.Lines(string(text[:offset])) {
		if name := page + "#" + strings.TrimSpace(strings.TrimPrefix(line, "## ")); slices.Contains(parts, name) {
			part = name
		}
	}
	return part
}

// blocksOf returns the blocks of a page, or of a part of it, that are run or written to a file.
func blocksOf(t *testing.T, part string) (all []block) {
	t.Helper()
	page, _, _ := strings.Cut(part, "#")
	text, err := os.ReadFile(filepath.Join(fleet.Repo(), page))
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range fence.FindAllSubmatchIndex(text, -1) {
		language, about := string(text[m[2]:m[3]]), strings.Fields(string(text[m[4]:m[5]]))
		b := block{at: fmt.Sprintf("%s:%d", page, strings.Count(string(text[:m[0]]), "\n")+1), text: string(text[m[6]:m[7]])}
		typed := partAt(page, text, m[0]) == part
		for _, word := range about {
			name, value, set := strings.Cut(word, "=")
			switch {
			case language != "sh" || strings.Contains(word, "/"):
				b.file = word
			case word == "not-typed":
				typed = false
			case word == "unwell":
				b.text = strings.ReplaceAll(b.text, "skep status\n", "skep status || [ $? = 2 ]\n")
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

// blockWith returns the first block of a page, or of a part of it, that contains a text.
func blockWith(t *testing.T, part, text string) block {
	t.Helper()
	all := blocksOf(t, part)
	i := slices.IndexFunc(all, func(b block) bool { return strings.Contains(b.text, text) })
	if i < 0 {
		t.Fatalf("%s has no block with %q", part, text)
	}
	return all[i]
}

// typeBlock runs a block in a shell in dir. If a block on this host sets DOCKER_HOST, the next one
// inherits it.
func typeBlock(f *fleet.Fleet, dir string, b block) {
	f.T.Helper()
	if b.on == "spare" { // a host in no swarm, for this block alone
		f.Skep("machine", "create", b.on)
		defer f.Skep("machine", "rm", "-f", b.on)
	}
	selected := filepath.Join(dir, "selected")
	script := "cd " + dir + "\nset -ex\n" + b.text
	args := []string{"bash", "-c", "[ ! -e " + selected + " ] || export DOCKER_HOST=$(<" + selected + ")\n" + script + "\necho $DOCKER_HOST >" + selected}
	if b.on != "" {
		args = []string{fleet.SkepBin(), "machine", "ssh", b.on, "bash", "-c", script}
	}
	r := f.Exec([]string{"PATH=" + filepath.Dir(fleet.SkepBin()) + ":" + os.Getenv("PATH")}, args[0], args[1:]...)
	if r.Exit != 0 {
		f.T.Fatalf("%s: exit %d\n%s%s", b.at, r.Exit, r.Out, r.Err)
	}
	if testing.Verbose() {
		f.T.Logf("%s\n%s%s", b.at, r.Err, r.Out)
	}
}
