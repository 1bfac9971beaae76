package scenarios

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/testenv"
	"github.com/skep-dev/skep/test/hosts/fixtures/command"
)

func TestAnyMixOfDeploysEndsOnOneRevision(t *testing.T) {
	for _, seed := range testenv.Seeds(t, 2, 574428668) {
		managers := "m1" // it is lost and returns, which takes less time to simulate
		if seed%8 == 0 {
			managers = "m1 m2 m3"
		}
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			inShop(t, managers, func(s shop) { (&mix{shop: s, Rand: rand.New(rand.NewPCG(seed, 0))}).play() })
		})
	}
}

// mix is a team that changes a stack without waiting for its earlier changes.
type mix struct {
	shop
	*rand.Rand
	last   release
	pushed string // the commit that has yet to be submitted
}

func (m *mix) play() {
	m.last = release{version: 1, hook: m.IntN(3) == 0}
	if m.IntN(2) == 0 { // otherwise each backup fails
		m.addBackupTarget()
	}
	m.follow(m.last)
	for range 8 {
		switch m.IntN(9) {
		case 0, 1:
			m.pushed = m.push(m.next().String())
		case 2, 3:
			m.awaitPush() // otherwise the team itself would deploy an older version after a newer one
			m.impatiently(m.deploy(m.next()))
		case 4:
			m.awaitPush()
			m.Try("m1", fmt.Sprint("stack set shop LOG=", m.Int()))
			m.impatiently("stack redeploy --current shop")
		case 5:
			m.impatiently("stack rollback shop")
		case 6:
			m.impatiently("stack rollback --data --yes shop")
		default:
			var leader string
			m.Eventually("a leader", func() string {
				leader = m.Leader("m1")
				return map[string]string{"": "there is none"}[leader]
			})
			m.Skep("machine", "kill", leader)
			m.Skep("machine", "start", leader)
			m.await(func(_, _ *cluster.Revision) bool { return true })
		}
		time.Sleep(m.moment())
	}
	m.awaitPush()
	m.check()
}

func (m *mix) next() release {
	m.last.version, m.last.seconds, m.last.broken = m.last.version+1, m.IntN(20), m.IntN(4) == 0
	if m.IntN(5) == 0 {
		m.last.database = fmt.Sprint(m.last.version)
	}
	return m.last
}

// moment returns a time between milliseconds and half a minute.
func (m *mix) moment() time.Duration {
	return time.Duration(m.Int64N(int64(32*time.Second) >> (2 * m.IntN(5))))
}

// impatiently runs a command, and loses its client after a moment.
func (m *mix) impatiently(line string) {
	ctx, cancel := context.WithTimeout(m.t.Context(), m.moment())
	defer cancel()
	_, wait := command.StartContext(ctx, m.Fleet, "m1", line)
	wait()
}

func (m *mix) awaitPush() {
	m.await(func(_, run *cluster.Revision) bool {
		return (m.pushed == "" || run.Commit.ID == m.pushed) && !run.Phase.Unbuilt()
	})
	m.pushed = ""
}

// check requires one whole revision, or a problem that names the crash of a broken release.
func (m *mix) check() {
	time.Sleep(25 * time.Second) // for a migration that no deploy awaits
	st, _ := m.settle()
	m.Do("m1", "stack history shop") // for the log of a failure
	m.migrations()
	if !st.Phase.Serves() {
		contains(m.t, st.Failure.Detail, "exit (3)")
		m.Eventually("a problem", func() string {
			if r := m.Try("m1", "status"); r.Exit == 0 || !strings.Contains(r.Out, "shop") {
				return r.Out
			}
			return ""
		})
		return
	}
	m.Do("m1", "stack diff --last-deploy --exit-code shop")
	var tasks []swarm.Task
	err := m.Call("m1", "GET", "/tasks", nil, &tasks)
	tasks = slices.DeleteFunc(tasks, func(t swarm.Task) bool {
		return t.Status.State != swarm.TaskStateRunning || t.Spec.ContainerSpec.Env == nil
	})
	if err != nil || len(tasks) != 2 || !slices.Equal(tasks[0].Spec.ContainerSpec.Env, tasks[1].Spec.ContainerSpec.Env) {
		m.t.Errorf("the site and the worker are not of one version: %v\n%s", err, m.Do("m1", "stack ps shop"))
	}
}
