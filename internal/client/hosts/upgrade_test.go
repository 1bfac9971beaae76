package hosts

import (
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/version"
)

// archiveOf returns a release whose archive is verified.
func archiveOf(t *testing.T, number string) *release {
	chosen := map[string]*payload{"amd64  ": {name: "archive"}}
	return &release{Build: version.Build{Version: number}, from: t.TempDir(), signer: "key", chosen: chosen}
}

// upgrading returns an upgrader from skep 1.4.0 to 1.5.0. The name of each node describes it.
func upgrading(t *testing.T, names string) *upgrader {
	u := &upgrader{session: &session{release: archiveOf(t, "1.5.0")}}
	for name := range strings.FieldsSeq(names) {
		is := func(word string) bool { return strings.Contains(name, word) }
		h := server(name, "10.0.0.1")
		n := nodeOn(h, map[bool]swarm.NodeRole{true: "worker", false: "manager"}[is("worker")])
		h.interrupted = is("interrupted")
		if is("leader") {
			n.ManagerStatus.Leader = true
		}
		if is("down") {
			n.Status.State = swarm.NodeStateDown
		}

		switch {
		case is("done"), is("interrupted"):
			h.build.Version = "1.5.0"
		case is("newer"):
			h.build.Version = "1.10.0"
		case is("old"):
			h.build.Version = "1.3.0"
		}
		n.Description.Engine.EngineVersion = h.build.Version
		if is("silent") {
			h.build.Version = ""
		}

		u.named, u.nodes = append(u.named, h), append(u.nodes, n)
	}
	u.manager = lists{nodes: u.nodes}
	return u
}

func TestTheOrderOfUpgrades(t *testing.T) {
	for nodes, want := range map[string]string{ // + marks an installation, and a comma ends a wave
		"worker leader follower":           "+follower, +leader, +worker",
		"leader follower down":             "+down, +follower, +leader",
		"done-worker leader follower done": "done, +follower, +leader, done-worker",
		"leader interrupted":               "+interrupted, +leader",

		"old-worker old-leader old-follower old-worker2": "+old-leader +old-follower, +old-worker +old-worker2",
		"done-worker done leader old-follower":           "done +leader +old-follower, done-worker",
		"leader old-silent":                              "+leader +old-silent",
		"worker old-worker old-worker2 leader done":      "done, +old-worker +old-worker2, +leader, +worker",
	} {
		u := upgrading(t, nodes)
		if err := u.plan(t.Context()); err != nil {
			t.Fatal(err)
		}

		var waves []string
		for _, wave := range u.waves {
			var names []string
			for _, m := range wave {
				names = append(names, map[bool]string{true: "+"}[m.install != nil]+m.String())
			}
			waves = append(waves, strings.Join(names, " "))
		}
		if got := strings.Join(waves, ", "); got != want {
			t.Errorf("%s: got %s, want %s", nodes, got, want)
		}
	}
}

func TestNoNodeIsDowngraded(t *testing.T) {
	if err := upgrading(t, "leader newer-worker").plan(t.Context()); !fails(err, "would get the older 1.5.0") {
		t.Error(err)
	}
}

func TestTheBackupIsMadeWhileTheSwarmCanMakeOne(t *testing.T) {
	for nodes, want := range map[string]string{
		"follower leader worker":  "leader",
		"done leader":             "leader",
		"old-follower old-leader": "old-leader",
		"done done-leader":        "",
		"done old-leader":         "",
		"done-leader old-worker":  "",
	} {
		u := upgrading(t, nodes)
		if err := u.plan(t.Context()); err != nil {
			t.Fatal(err)
		}

		got := ""
		if h := chooseBackupHost(u.members); h != nil {
			got = h.String()
		}
		if got != want {
			t.Errorf("%s: the backup is made on %q, want %q", nodes, got, want)
		}
	}
}

func TestAManagerIsNotRestartedWhileAnotherIsDown(t *testing.T) {
	for nodes, want := range map[string]string{ // the first is restarted
		"follower leader down": "while node down is down", "follower leader down-worker": "", "worker leader down": "",
		"down leader down-too": "",
	} {
		u := upgrading(t, nodes)
		if err := u.checkOtherManagers(t.Context(), &member{node: &u.nodes[0], manager: isManager(&u.nodes[0])}); !fails(err, want) {
			t.Errorf("%s: got %v, want %q", nodes, err, want)
		}
	}
}
