package statuscmd

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"
)

// daemon answers with fixed texts, by path. An empty text is an unknown route, and "503" an error.
type daemon map[string]string

func (d daemon) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch answer := d[strings.TrimPrefix(r.URL.Path, "/v1.52")]; answer {
	case "":
		http.Error(w, `{"message":"page not found"}`, http.StatusNotFound)
	case "503":
		http.Error(w, `{"message":"not now"}`, http.StatusServiceUnavailable)
	default:
		io.WriteString(w, answer)
	}
}

// array returns n copies of a JSON object, in which # stands for the index.
func array(n int, object string) string {
	all := make([]string, n)
	for i := range all {
		all[i] = strings.ReplaceAll(object, "#", fmt.Sprint(i))
	}
	return "[" + strings.Join(all, ",") + "]"
}

// status runs the command for a large, healthy swarm with some changed answers.
func status(t *testing.T, changes daemon, args ...string) (text string, exit int) {
	d := daemon{
		"/nodes": array(50, `{"ID":"n#","Description":{"Hostname":"node#"},"Status":{"State":"ready"}}`),
		"/services": array(100, `{"ID":"s#","Spec":{"Name":"web#","Labels":{"com.docker.stack.namespace":"shop#","skep.backup":"@daily"}},
			"ServiceStatus":{"RunningTasks":1,"DesiredTasks":1}}`),
		"/skep/gateway":  `{"Enabled":true,"Services":` + array(100, `{"ID":"s#","Serving":1,"URLs":[{"URL":"https://#.test"}]}`) + "}",
		"/skep/backups":  array(100, `{"Owner":"web#","State":"done","Snapshot":"a","Started":"2020-01-01T00:00:00Z"}`),
		"/skep/problems": "[]", "/skep/alerts": "{}", "/skep/stacks": `[{"Name":"shop0","Live":3,"Newest":{"Number":3,"Phase":"starting"}}]`,
	}
	maps.Copy(d, changes)
	server := httptest.NewServer(d)
	defer server.Close()
	var out bytes.Buffer
	api, errAPI := client.New(client.WithHost("tcp://"+server.Listener.Addr().String()), client.WithAPIVersion("1.52"))
	docker, err := command.NewDockerCli(command.WithCombinedStreams(&out))
	if err = errors.Join(errAPI, err); err != nil {
		t.Fatal(err)
	}
	cmd := Command(connected{docker, api})
	cmd.SetArgs(append([]string{}, args...))
	cmd.SilenceErrors, cmd.SilenceUsage = true, true
	var code dockercli.StatusError
	if err := cmd.ExecuteContext(t.Context()); err != nil && !errors.As(err, &code) {
		return out.String() + err.Error(), 1
	}
	return out.String(), code.StatusCode
}

type connected struct {
	command.Cli
	api client.APIClient
}

func (c connected) Client() client.APIClient { return c.api }

func TestStatusFitsAScreenAndTellsWhatItKnows(t *testing.T) {
	const (
		problems       = "/skep/problems"
		updating       = `[{"Spec":{"Name":"db"},"ServiceStatus":{"DesiredTasks":1},"UpdateStatus":{"State":"updating"}}]`
		threeAddresses = `{"Enabled":true,"Services":[{"URLs":[{"URL":"https://a.test"},{"URL":"https://b.test"},{"URL":"https://c.test"}]}]}`
		aThirdFails    = `{"Enabled":true,"Services":[{"Serving":1,"URLs":[{"URL":"https://a.test"}],"Requests":{"Recent":{"Count":30,"ServerErrors":10}}}]}`
		runningJob     = `[{"Spec":{"Name":"job","Mode":{"ReplicatedJob":{}}},"ServiceStatus":{"RunningTasks":1,"DesiredTasks":1}}]`

		unchecked = `[{"Kind":"unknown","Condition":"unknown","ServiceID":"s1","Severity":"note","Warning":"why"}]`
		oneShot   = `[{"ID":"s","ServiceStatus":{"DesiredTasks":1},
			"Spec":{"Mode":{"Replicated":{"Replicas":1}},"TaskTemplate":{"RestartPolicy":{"Condition":"none"}}}}]`
	)
	outage := `[{"Kind":"node","NodeID":"n7","Severity":"error","Reason":"a\u001b[2J\nb","Advice":"Start it."},` +
		array(40, `{"Kind":"site","ServiceID":"s#","Severity":"error","Title":"web# fails","Cause":"node/n7"}`)[1:]
	for name, c := range map[string]struct {
		changes    daemon
		exit       int
		want, omit string // want has several texts, separated by |
	}{
		"well":       {nil, 0, "Nodes ok 50 of 50|Backups ok 100 of 100 the oldest|No receiver|Nothing is wrong", "node7"},
		"update":     {daemon{"/services": updating}, 0, "may not answer yet: db (0/1 tasks).", "Nothing is wrong"},
		"job":        {daemon{"/services": runningJob}, 0, "job runs|Nothing is wrong", "may not answer"},
		"addresses":  {daemon{"/skep/gateway": threeAddresses}, 0, "https://a.test|also at https://b.test and 1 more", "c.test"},
		"errors":     {daemon{"/skep/gateway": aThirdFails}, 0, "busy https://a.test|10 of 30 recent answers|See: skep requests", "Nothing is wrong"},
		"deploy":     {daemon{problems: `[{"Condition":"deploy","Stack":"shop5"}]`}, 2, "bad shop5|busy shop0|revision 3 starting", "shop6"},
		"note":       {daemon{problems: `[{"NodeID":"n1","Severity":"note","Title":"Set"}]`}, 0, "Note: Set", "bad"},
		"outage":     {daemon{problems: outage}, 2, "bad node7|bad https://0.test|a [2J b|Leads to: web0|37 more|Start it.|1 problem.", "\x1b"},
		"no leader":  {daemon{problems: `[{"Kind":"no-leader","Severity":"error"}]`}, 2, "Sites unknown", " ok "},
		"unknown":    {daemon{problems: unchecked}, 1, "Sites unknown 1 of 100|Unknown: why", "Nothing is wrong"},
		"no tasks":   {daemon{"/services": oneShot, "/tasks": "503"}, 1, "Unknown: tasks", "No problem"},
		"no backups": {daemon{"/skep/backups": "503"}, 1, "Unknown: backups", "none"},
		"not skep":   {daemon{problems: ""}, 1, "the status is unknown", "Nodes"},
		"no swarm":   {daemon{problems: "503", "/info": `{"Swarm":{"LocalNodeState":"inactive"},"Warnings":["full"]}`}, 1, "full|no swarm", "Nodes"},
		"worker":     {daemon{problems: "503", "/info": `{"Swarm":{"LocalNodeState":"active","RemoteManagers":[{"Addr":"m1"}]}}`}, 1, "at m1", "Nodes"},
	} {
		text, exit := status(t, c.changes)
		for want := range strings.SplitSeq(c.want, "|") {
			if !strings.Contains(strings.Join(strings.Fields(text), " "), want) {
				t.Errorf("%s: no %q in\n%s", name, want, text)
			}
		}
		if exit != c.exit || strings.Contains(text, c.omit) || strings.Count(text, "\n") > 24 {
			t.Errorf("%s: exit code %d, want %d and one screen without %q:\n%s", name, exit, c.exit, c.omit, text)
		}
	}
}

func TestJSONAndAllListEverything(t *testing.T) {
	text, _ := status(t, nil, "--format", "json")
	var r report
	if err := json.Unmarshal([]byte(text), &r); err != nil || r.State != "ok" || len(r.Stacks) != 100 || strings.Contains(text, "null") {
		t.Errorf("%v: %s", err, text)
	}
	if text, _ = status(t, nil, "--all"); !strings.Contains(text, "shop99") {
		t.Error(text)
	}
}

func TestAnEndedOneShotDoesNotKeepItsStackBusy(t *testing.T) {
	text, _ := status(t, daemon{
		"/services": `[{"ID":"s","ServiceStatus":{"DesiredTasks":1},"Spec":{"Labels":{"com.docker.stack.namespace":"shop"},
			"Mode":{"Replicated":{"Replicas":1}},"TaskTemplate":{"RestartPolicy":{"Condition":"on-failure"}}}}]`,
		"/tasks": `[{"ServiceID":"s","Slot":1,"DesiredState":"shutdown","Status":{"State":"complete"}}]`,
	}, "--format", "json")
	var r report
	if err := json.Unmarshal([]byte(text), &r); err != nil || len(r.Stacks) != 1 || r.Stacks[0].State != "ok" {
		t.Errorf("stacks %+v, error %v", r.Stacks, err)
	}
}

func TestAStackIsBusyOnlyWhileARevisionIsUnderWay(t *testing.T) {
	for stack, want := range map[string]string{
		`"Live":3,"Newest":{"Number":3,"Phase":"monitoring"}`: "ok shop0 1 service, 1/1 tasks, revision 3 monitoring",
		`"Live":2,"Newest":{"Number":3,"Phase":"backing-up"}`: "busy shop0 1 service, 1/1 tasks, revision 2 runs, revision 3 backing-up",
	} {
		text, _ := status(t, daemon{"/skep/stacks": `[{"Name":"shop0",` + stack + `}]`}, "--all")
		if !strings.Contains(strings.Join(strings.Fields(text), " "), want) {
			t.Errorf("no %q in\n%s", want, text)
		}
	}
}
