package top

import (
	"context"
	"fmt"
	"os/exec"
	"reflect"
	"strings"
	"testing"
	"time"
	"unicode"

	tea "charm.land/bubbletea/v2"
	"github.com/charmbracelet/x/ansi"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/system"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
)

// page is a model with a swarm of n services, and the commands that it has run.
type page struct {
	*model
	t           *testing.T
	commandDone []string
}

func newPage(t *testing.T, n int) *page {
	p := &page{t: t}
	p.model = newModel(t.Context(), nil, "skep", func(ctx context.Context, args ...string) *exec.Cmd {
		p.commandDone = append(p.commandDone, strings.Join(args, " "))
		return exec.CommandContext(ctx, "echo", "one\ntwo \x1b[31mred")
	})
	d := &data{
		info: system.Info{Name: "host1", NCPU: 4, MemTotal: 8 << 30, Swarm: swarm.Info{ControlAvailable: true}}, used: map[string]amount{},
		nodes: []swarm.Node{{
			ID: "n1", Spec: swarm.NodeSpec{Availability: swarm.NodeAvailabilityActive, Role: swarm.NodeRoleWorker},
			Description: swarm.NodeDescription{Hostname: "host1"}, Status: swarm.NodeStatus{State: swarm.NodeStateReady},
		}},
		containers: []container.Summary{{ID: "c1", Names: []string{"/db"}, Status: "Up 5 minutes", Image: "mysql:8"}},
	}
	for i := range n {
		replicas := uint64(3)
		s := swarm.Service{ID: fmt.Sprint("s", i), ServiceStatus: &swarm.ServiceStatus{RunningTasks: 3, DesiredTasks: 3}}
		s.Spec.Name, s.Spec.Mode.Replicated = fmt.Sprintf("web%03d", i), &swarm.ReplicatedService{Replicas: &replicas}
		s.Spec.Labels = map[string]string{cluster.LabelStack: fmt.Sprint("shop", i%2)}
		s.Spec.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Image: "registry.example.org/team/web:1.2.3@sha256:00"}
		d.used[s.ID] = amount{cpu: float64(i) / 100, memory: float64(i << 20)}
		d.services = append(d.services, s)
	}
	if n > 5 {
		d.services[5].ServiceStatus.RunningTasks = 1
		status := swarm.TaskStatus{State: swarm.TaskStatePending, Err: "no suitable node\x1b[2J (insufficient resources on 3 nodes)\n\u202e"}
		d.explaining = map[string][]swarm.Task{"s5": {{Slot: 2, Status: status}}}
	}
	p.Update(loaded{data: d})
	return p
}

// keys presses keys and returns what the last one starts.
func (p *page) keys(keys ...string) (last tea.Cmd) {
	for _, k := range keys {
		msg := tea.KeyPressMsg{Text: k, Code: []rune(k)[0]}
		switch k {
		case "enter":
			msg = tea.KeyPressMsg{Code: tea.KeyEnter}
		case "esc":
			msg = tea.KeyPressMsg{Code: tea.KeyEscape}
		case "down":
			msg = tea.KeyPressMsg{Code: tea.KeyDown}
		case "end":
			msg = tea.KeyPressMsg{Code: tea.KeyEnd}
		}
		_, last = p.Update(msg)
	}
	return last
}

// screen returns what is shown, without styles, and checks that it fits.
func (p *page) screen() string {
	p.t.Helper()
	lines := strings.Split(ansi.Strip(p.View().Content), "\n")
	if len(lines) != p.height {
		p.t.Errorf("%d lines on a screen of %d", len(lines), p.height)
	}
	for _, line := range lines {
		if ansi.StringWidth(line) > p.width || strings.ContainsFunc(line, func(r rune) bool { return unicode.IsControl(r) || unicode.Is(unicode.Cf, r) }) {
			p.t.Errorf("does not fit or has control characters: %q", line)
		}
	}
	return strings.Join(lines, "\n")
}

func (p *page) shows(want ...string) {
	p.t.Helper()
	got := p.screen()
	for _, w := range want {
		if !strings.Contains(got, w) {
			p.t.Errorf("%q is not on the screen:\n%s", w, got)
		}
	}
}

func TestScreensFit(t *testing.T) {
	p := newPage(t, 1000)
	for _, size := range []tea.WindowSizeMsg{{Width: 80, Height: 24}, {Width: 200, Height: 60}, {Width: 30, Height: 8}} {
		p.Update(size)
		for _, keys := range [][]string{{"1"}, {"end"}, {"2"}, {"3"}, {"4"}, {"5"}, {"6"}, {"?"}, {"esc"}, {"1", "/", "w"}, {"esc", "="}, {"esc", "r"}, {"n", "enter"}} {
			p.keys(keys...)
			p.screen()
		}
	}
	p.Update(tea.WindowSizeMsg{Width: 80, Height: 24})
	p.keys("1")
	p.shows("host1 · 1 node · 1000 services", "! web005: 1/3 tasks: waits: no suitable node[2J (insufficient", "!web005", "0.05", "5.0M", "Problems (1)")
}

func TestNavigation(t *testing.T) {
	p := newPage(t, 10)
	p.keys("3")
	p.shows("shop0", "shop1", "13/15")
	p.keys("enter")
	p.shows("› shop1", "web003")
	if strings.Contains(p.screen(), "web002") {
		t.Error("a service of another stack is shown")
	}
	p.keys("down", "enter")
	p.shows("shop1 › web001")
	now := time.Now()
	d := *p.data
	d.tasks = []swarm.Task{
		{ID: "t1", ServiceID: "s1", Slot: 1, NodeID: "n1", DesiredState: swarm.TaskStateRunning, Status: swarm.TaskStatus{State: swarm.TaskStatePending, Err: "no suitable node", Timestamp: now}},
		{ID: "t0", ServiceID: "s1", Slot: 1, NodeID: "n1", DesiredState: swarm.TaskStateShutdown, Status: swarm.TaskStatus{State: swarm.TaskStateFailed, Err: "exit 7", Timestamp: now.Add(-time.Hour)}},
	}
	p.Update(loaded{data: &d, of: scope{service: "s1"}})
	p.shows(">!web001.1", "no suitable node", "exit 7", "1h")
	p.keys("esc", "esc", "esc", "esc")
	p.shows("shop1", "13/15")
	p.keys("1", "/", "0", "7", "enter")
	if got := p.screen(); strings.Contains(got, "web001") || !strings.Contains(got, "web007") {
		t.Errorf("the filter 07 shows\n%s", got)
	}
	p.keys("esc", "o", "o", "o")
	if r := p.view().table.rows[0]; r.name != "web009" {
		t.Errorf("first row by CPU = %s, want web009", r.name)
	}
	p.Update(happened{{Type: events.ServiceEventType, Action: "update", Actor: events.Actor{Attributes: map[string]string{"name": "web\x07"}}}})
	p.keys("5")
	p.shows("service", "update", "web")
}

// TestChangesAreCommands: each change runs one command of the command line and shows it. Those that
// interrupt a service ask first.
func TestChangesAreCommands(t *testing.T) {
	p := newPage(t, 3)
	run := func(cmd tea.Cmd) {
		t.Helper()
		if cmd == nil {
			t.Fatal("no command was run")
		}
		p.Update(cmd())
	}
	run(p.keys("+"))
	run(p.keys("+"))
	p.shows("3/5", "$ skep service scale --detach web000=5")
	run(p.keys("-"))
	run(p.keys("=", "1", "2", "enter"))
	p.keys("=", "x", "enter")
	p.shows(`"x" is not a number`)
	p.keys("r")
	p.shows("y/n", "skep service update --detach --force web000")
	if cmd := p.keys("n"); cmd != nil {
		t.Error("a command runs although the user refused")
	}
	run(p.keys("r", "y"))
	p.keys("u")
	p.shows("no earlier version")
	p.data.services[0].PreviousSpec = &swarm.ServiceSpec{}
	run(p.keys("u", "y"))
	run(p.keys("2", "d", "y"))
	run(p.keys("4", "r", "y"))
	want := []string{
		"service scale --detach web000=4", "service scale --detach web000=5", "service scale --detach web000=4", "service scale --detach web000=12",
		"service update --detach --force web000", "service rollback --detach web000", "node update --availability drain host1", "restart db",
	}
	if !reflect.DeepEqual(p.commandDone, want) {
		t.Errorf("ran %q", p.commandDone)
	}
}

func TestLogsArePlainText(t *testing.T) {
	p := newPage(t, 1)
	cmd := p.keys("l")
	for cmd != nil {
		_, cmd = p.Update(cmd())
	}
	p.shows("one", "two [31mred", "(end of the log)", "› web000")
	p.keys("esc")
	p.shows("REPLICAS")
}

// TestAHostWithoutASwarm: the page begins with the containers.
func TestAHostWithoutASwarm(t *testing.T) {
	p := newPage(t, 0)
	p.model = newModel(t.Context(), nil, "skep", nil)
	p.Update(loaded{err: fmt.Errorf("cannot connect\x1b[1m")})
	p.shows("! cannot connect[1m")
	p.Update(loaded{data: &data{info: system.Info{Name: "h", ContainersRunning: 1}, containers: []container.Summary{{ID: "c1", Names: []string{"/db"}, Status: "Up 5 minutes"}}}})
	p.shows("1 running container", "db", "Up 5 minutes")
	p.keys("1")
	p.shows("not a manager of a swarm")
}

func TestAFailedJobAndAConditionAreProblems(t *testing.T) {
	p := newPage(t, 2)
	d := *p.data
	d.services[0].Spec.Mode = swarm.ServiceMode{ReplicatedJob: &swarm.ReplicatedJob{}}
	d.services[0].UpdateStatus = &swarm.UpdateStatus{State: swarm.UpdateStatePaused, Message: "job failed: exit 7"}
	d.problems.Add(skepapi.SeverityWarning, cluster.Problem{ServiceID: "s1", Title: "No backup of web001", Reason: "it is overdue"})
	p.Update(loaded{data: &d})
	p.shows("! web000: 0/3 tasks: job failed: exit 7", "! No backup of web001: it is overdue", "Problems (2)")
}

func TestOnlyTheManagersDecideWhatIsAProblem(t *testing.T) {
	p := newPage(t, 6)
	d := *p.data
	d.problems.Complete, d.nodes[0].Status.State = true, swarm.NodeStateDown
	d.services[0].ServiceStatus.RunningTasks = 0 // its tasks have exited with 0
	p.Update(loaded{data: &d})
	p.shows("lacks tasks", "waits: no suit")
	p.keys("6")
	p.shows("no problems")
}
