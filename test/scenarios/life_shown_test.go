package scenarios

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
)

// checkShown compares what commands show with what the other rules have found to run.
func (l *life) checkShown() {
	l.awaitTasks(nil)
	if token := l.Try("m1", "exec shop_web.1 cat /run/secrets/token"); token.Out != l.live.values.token {
		l.violates(ruleShown, "want the secret %s, and the site has %+v", l.live.values.token, token)
	}

	list := l.checkList()
	l.checkHistory()
	l.await(ruleShown, time.Minute, func() string { return l.compareStatus(strings.Contains(list, "was rolled back")) })
}

// checkList checks the table of `stack set`, and returns it.
func (l *life) checkList() string {
	var want []string
	running := l.live.values.byName()
	for name, value := range l.stored.byName() {
		state := "pending"
		if running[name] == value {
			state = "live"
		}

		if name == "token" {
			want = append(want, "secret token (hidden) "+state)
		} else {
			want = append(want, fmt.Sprintf("variable %s %s %s", name, value, state))
		}
	}

	for _, name := range l.settings.added {
		want = append(want, "host name "+name+" shop_web live")
	}
	if l.settings.main != "" {
		want = append(want, "main host name "+l.settings.main)
	}
	if l.settings.replicas != 1 {
		want = append(want, fmt.Sprint("replicas shop_web ", l.settings.replicas))
	}

	list := l.Do("m1", "stack set shop")
	var got []string
	for _, row := range strings.Split(list, "\n")[1:] {
		got = append(got, strings.TrimSuffix(strings.Join(strings.Fields(row), " "), " (was rolled back)"))
	}

	slices.Sort(want)
	if slices.Sort(got); !slices.Equal(got, want) {
		l.violates(ruleShown, "want the rows %q in:\n%s", want, list)
	}

	return list
}

// checkHistory checks that the newest revision that `stack history` shows as serving has the version that runs.
func (l *life) checkHistory() {
	var shown cluster.Revision
	for line := range strings.Lines(l.Do("m1", "stack history --format json shop")) {
		shown = cluster.Revision{}
		if err := json.Unmarshal([]byte(line), &shown); err != nil {
			l.t.Fatal(err)
		}

		if shown.Phase.UnderWay() || shown.Phase.Unbuilt() {
			l.violates(ruleShown, "the commands have ended, and revision %d is %s", shown.Number, shown.Phase)
		}
		if shown.Phase.Serves() {
			break
		}
	}

	if want := l.commits[l.live.number]; shown.Commit.ID != want {
		l.violates(ruleShown, "the commit %.7s runs, and revision %d has %.7s", want, shown.Number, shown.Commit.ID)
	}

	var config swarm.Config
	if err := l.Call("m1", "GET", "/configs/"+shown.ConfigID, nil, &config); err != nil {
		l.violates(ruleShown, "the content of revision %d: %v", shown.Number, err)
	}
	content, err := revision.Parse(config)
	if err != nil {
		l.t.Fatal(err)
	}

	image, _, _ := strings.Cut(content.Service("shop_web").Spec.TaskTemplate.ContainerSpec.Image, "@")
	if image != fmt.Sprint("busybox:v", l.live.number) {
		l.violates(ruleShown, "%s runs, and revision %d has %s", l.live.name(), shown.Number, image)
	}
}

// compareStatus returns what is wrong with the output of `status`. undone means that values are pending after an undo.
func (l *life) compareStatus(undone bool) string {
	tasks := 0
	for _, count := range l.tasks() {
		tasks += count
	}

	status := l.Try("m1", "status").Out
	row := fmt.Sprintf("%d/%[1]d tasks, revision %d ", tasks, l.history().Live().Number)

	// The user who has cancelled a deploy gets only a note.
	notesCancel := strings.Contains(status, "was cancelled") && strings.Contains(status, "the new ones are pending")

	switch {
	case !strings.Contains(status, row), !strings.Contains(status, strings.TrimSuffix(l.url(), "/")):
		return fmt.Sprintf("want %q and %s in:\n%s", row, l.url(), status)
	case strings.Contains(status, "Stack shop is in maintenance") != l.settings.maintenance:
		return fmt.Sprintf("the maintenance is %t, and the status is:\n%s", l.settings.maintenance, status)
	case undone && strings.Contains(status, "Nothing is wrong") && !notesCancel:
		return "values were undone, and the status is:\n" + status
	}

	return ""
}
