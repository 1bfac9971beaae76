package surface

import (
	"maps"
	"slices"
	"strings"
	"testing"
)

// smallRelease is a list with a line of each kind.
const smallRelease = `command
command alert
command alert add
command alert ls
flag --debug -D bool "false"
flag alert add --logs bool "false"
flag alert ls --all -a bool "false"
flag alert ls --format string "table"
route GET /alerts/{id}
query GET /alerts/{id} since
answer GET /alerts/{id} []Alert
type Alert Title string
type Alert Cause Cause
type Cause Kind string
type Cause Name string
label service skep.fence=30s
key bridge
metric skep_tasks gauge state
stack services.*.init
variable SKEP_HOST
exit 1 docker ps | false`

// without returns the lines of smallRelease that do not contain a text.
func without(text string) []string {
	return slices.DeleteFunc(strings.Split(smallRelease, "\n"), func(line string) bool { return strings.Contains(line, text) })
}

func unannouncedNames(today []string, changelog string) string {
	missing := unannounced(strings.Split(smallRelease, "\n"), today, changelog)
	return strings.Join(slices.Sorted(maps.Keys(missing)), ", ")
}

const sectionHead = "# Changelog\n\n## 2.0.0\n\n### Breaking changes\n"

func TestARemovalFailsUntilTheChangelogNamesIt(t *testing.T) {
	for _, c := range []struct {
		today []string
		name  string
	}{
		{without("alert add"), "skep alert add"},
		{without("--debug"), "skep --debug"},
		{without("--all"), "skep alert ls --all"},
		{append(without("--format"), `flag alert ls --format string "json"`), "skep alert ls --format"},
		{without("/alerts/"), "GET /alerts/{*}"},
		{without("since"), "GET /alerts/{*}?since"},
		{without("Cause Name"), "GET /alerts/{*} answer Cause.Name"},
		{without("Alert Cause"), "GET /alerts/{*} answer Cause"},
		{append(without("Title"), "type Alert Title int"), "GET /alerts/{*} answer Title"},
		{without("skep.fence"), "skep.fence"},
		{without("bridge"), "bridge"},
		{without("skep_tasks"), "skep_tasks"},
		{without("init"), "services.*.init"},
		{without("SKEP_HOST"), "SKEP_HOST"},
		{without("docker ps"), "exit 1 docker ps | false"},
	} {
		if got := unannouncedNames(c.today, sectionHead); got != c.name {
			t.Errorf("the changelog must name %q, want %q", got, c.name)
		}
		if got := unannouncedNames(c.today, sectionHead+"- `"+c.name+"`: do without it.\n"); got != "" {
			t.Errorf("the changelog names %q, but must also name %q", c.name, got)
		}
	}
}

func TestOnlyTheBeginningOfABreakingChangeNamesARemoval(t *testing.T) {
	const item = "- `skep alert ls --all`: gone.\n"
	for changelog, accepted := range map[string]bool{
		sectionHead + item: true,
		sectionHead + "- `bridge`, `skep alert ls --format`, `--all`: gone.\n": true,

		sectionHead + "- `skep alert ls`: its output has changed.\n":           false,
		sectionHead + "- `skep alert ls --all-nodes`: gone.\n":                 false,
		sectionHead + "- `skep alert add --logs`, `--all`: gone.\n":            false,
		sectionHead + "- `skep alert ls --format`: gone.\n- `--all`: gone.\n":  false,
		sectionHead + "- `skep alert add`: use `skep alert ls --all`.\n":       false,
		sectionHead + "\n### Fixed\n" + item:                                   false,
		"# Changelog\n\n## 2.0.0\n\n## 1.0.0\n\n### Breaking changes\n" + item: false,
	} {
		if got := unannouncedNames(without("--all"), changelog); (got == "") != accepted {
			t.Errorf("unannounced: %q, with:\n%s", got, changelog)
		}
	}
}
