package scenarios

import (
	"errors"
	"os"
	"path/filepath"
	"time"
)

// lifeFaults happen between steps, and during some. Each returns when its machines are back.
var lifeFaults = []func(*life){(*life).crashDaemon, (*life).reboot, (*life).loseLeader, (*life).loseNode}

func (l *life) fault() {
	anyOf(l, lifeFaults...)(l)
	l.awaitLeader()
}

func (l *life) awaitLeader() (leader string) {
	l.Eventually("a leader", func() string {
		if leader = l.Leader("m1"); leader == "" {
			return "there is none"
		}
		return ""
	})

	return leader
}

func (l *life) crashDaemon() {
	node := anyOf(l, l.nodes...)
	l.note("fault: the daemon of %s restarts", node)
	l.Simulation().RestartDaemon(node)
}

func (l *life) reboot() {
	node, verb := anyOf(l, l.nodes...), anyOf(l, "stop", "kill")
	l.note("fault: machine %s %s, and start", verb, node)
	l.Skep("machine", verb, node)
	l.Skep("machine", "start", node)
}

func (l *life) loseLeader() {
	leader := l.awaitLeader()
	l.note("fault: the leader %s is off for 5 s", leader)
	l.Skep("machine", "kill", leader)
	time.Sleep(5 * time.Second)
	l.Skep("machine", "start", leader)
}

// loseNode cuts off the node of the database for so long that its other tasks move.
func (l *life) loseNode() {
	l.note("fault: %s is cut off for 25 s", l.dataNode())
	l.Skep("machine", "partition", l.dataNode())
	time.Sleep(25 * time.Second)
	l.Skep("machine", "heal")
}

// takeTargetAway makes backups and restores fail, by a file in the place of the simulated target's folder.
func (l *life) takeTargetAway() (bringBack func()) {
	l.note("  the backup target is away")
	folder := filepath.Join(l.Root, ".bucket")
	if err := errors.Join(os.MkdirAll(folder, 0o700), os.Rename(folder, folder+".away"), os.WriteFile(folder, nil, 0o600)); err != nil {
		l.t.Fatal(err)
	}

	return func() {
		l.note("  the backup target is back")
		if err := errors.Join(os.Remove(folder), os.Rename(folder+".away", folder)); err != nil {
			l.t.Fatal(err)
		}
	}
}
