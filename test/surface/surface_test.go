package surface

import (
	"flag"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var record = flag.String("record", "", "write what this build offers to the list of a release of that name")

var unrunnable = regexp.MustCompile(`^exit 0 docker service create -d --(log-driver bogus|stop-signal BOGUS|name nx --mount type=bind,dst=/x) `)

// corrected lists what a release offered and the current build does not, with the reason. Usually
// it gave a wrong result, or none.
var corrected = []struct {
	release string
	line    *regexp.Regexp
	why     string
}{
	{"0adf334", regexp.MustCompile(`^flag (build|builder build|image build) `), "no image could be built"},
	{"0adf334", regexp.MustCompile(`^exit 1 docker (network create .*encrypted|swarm ca --rotate|swarm unlock-key --rotate)`), "it could not be done yet"},
	{"0adf334", regexp.MustCompile(`^flag daemon --\S+ string( alone "true")?$`), "any value was taken, and none followed"},
	{"0adf334", regexp.MustCompile(`^flag stack deploy --detach -d bool "true"`), "cd4ab64 waits for the stack, and its users count on that"},
	{"0adf334", regexp.MustCompile(`^route GET /plugins/\{\*\}$`), "it answered /plugins/NAME/json alone, as today's does"},
	{"0adf334", regexp.MustCompile(`^variable (LISTEN_FDS|LISTEN_PID|NOTIFY_SOCKET)`), "a library reads them"},
	{"cd4ab64", regexp.MustCompile(`^flag daemon --(ip-forward|authorization-plugin) string`), "any value was taken, and none followed"},
	{"cd4ab64", regexp.MustCompile(`^flag (build|builder build|image build) --load bool "true"`), "it had no effect"},
	{"cd4ab64", regexp.MustCompile(`^stack services\.\*\.env_file\.\*`), "its fields stand in the list one by one"},
	{"cd4ab64", regexp.MustCompile(`^route POST /plugins/\{`), "it answered 501 to all that today's routes do"},
	{"7109e26", regexp.MustCompile(`^route POST /plugins/\{`), "it answered 501 to all that today's routes do"},
	{"7109e26", regexp.MustCompile(`^query \S+ (/services/create|/[^s]\S*|/s[^e]\S*|/secrets\S*) rollback$`), "it had an effect in the update of a service only"},
	{"cd4ab64", regexp.MustCompile(`^exit 126 docker exec -u nobody-here `), "Docker refuses an unknown user before the exec starts, with 1"},
	{"7109e26", regexp.MustCompile(`^exit 126 docker exec -u nobody-here `), "Docker refuses an unknown user before the exec starts, with 1"},
	{"0adf334", unrunnable, "no task of the service could start"},
	{"cd4ab64", unrunnable, "no task of the service could start"},
	{"7109e26", unrunnable, "no task of the service could start"},
}

// TestWhatWasReleasedIsStillThere compares the lists with what this build offers.
func TestWhatWasReleasedIsStillThere(t *testing.T) {
	today := offered(t)
	if *record != "" {
		if err := os.WriteFile(*record+".txt", []byte(strings.Join(today, "\n")+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	has := map[string]bool{}
	for _, line := range expand(today) {
		has[line] = true
	}
	releases, err := Releases()
	if err != nil || len(releases) < 2 {
		t.Fatalf("%d lists: %v", len(releases), err)
	}
	needed := make([]bool, len(corrected))
	for name, lines := range releases {
		for _, line := range expand(lines) {
			kind, _, _ := strings.Cut(line, " ")
			if has[line] || kind == "key" || kind == "label" { // the tests of daemon and control cover these
				continue
			}
			known := false
			for i, c := range corrected {
				if c.release == name && c.line.MatchString(line) {
					needed[i], known = true, true
				}
			}
			if !known {
				t.Errorf("%s had, and this build has not: %s", name, line)
			}
		}
	}
	for i, c := range corrected {
		if !needed[i] {
			t.Errorf("%s has nothing that is missing and matches %s: take that off the list of corrections", c.release, c.line)
		}
	}
}

// offered returns the list of this build, sorted.
func offered(t *testing.T) []string {
	t.Helper()
	all := slices.Concat(commands(t), api(t, "internal/apiserver/httpapi"), exits(t, "test/transcripts/testdata"),
		labelled(), keys(t, "internal/daemon"), metrics(t, "internal/apiserver/metrics"), stackFields(t, "internal/client/stack/compose/reader"),
		variables(t, "internal/client", "internal/api/rawapi", "internal/apiserver", "internal/daemon", "internal/machine"))
	slices.Sort(all)
	return slices.Compact(all)
}

// parameter matches a path parameter, whose name is not part of the API.
var parameter = regexp.MustCompile(`\{[a-z]+(\.\.\.)?\}`)

// expand replaces the type names of requests and responses by their fields, because type names are
// not part of the API.
func expand(lines []string) (all []string) {
	types := map[string][][2]string{} // fields and their types, by struct type
	for _, line := range lines {
		if of, ok := strings.CutPrefix(line, "type "); ok {
			w := strings.Fields(of)
			types[w[0]] = append(types[w[0]], [2]string{w[1], w[2]})
		}
	}
	var add func(at, typ string, within []string)
	add = func(at, typ string, within []string) {
		for strings.HasPrefix(typ, "[]") || strings.HasPrefix(typ, "{}") {
			at, typ = at+typ[:2], typ[2:]
		}
		fields := types[typ]
		if len(fields) == 0 || slices.Contains(within, typ) {
			all = append(all, at+" "+typ)
			return
		}
		for _, f := range fields {
			add(at+"."+f[0], f[1], append(within, typ))
		}
	}
	for _, line := range lines {
		kind, _, _ := strings.Cut(line, " ")
		if kind != "exit" {
			line = parameter.ReplaceAllString(line, "{*}")
		}
		switch kind {
		case "type":
		case "request", "answer":
			at := strings.LastIndexByte(line, ' ')
			add(line[:at]+" ", line[at+1:], nil)
		default:
			all = append(all, line)
		}
	}
	return all
}
