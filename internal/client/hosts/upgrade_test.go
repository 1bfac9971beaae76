package hosts

import (
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/version"
)

// upgrading returns an upgrader to skep 1.3.0. The name of each node describes it.
func upgrading(t *testing.T, names string) *upgrader {
	u := &upgrader{session: &session{release: &release{Build: version.Build{Version: "1.3.0"}, from: t.TempDir(), signer: "key"}}}
	u.release.chosen = map[string]*payload{"amd64  ": {name: "archive"}}
	for name := range strings.FieldsSeq(names) {
		is := func(word string) bool { return strings.Contains(name, word) }
		h := server(name, "10.0.0.1")
		n := nodeOn(h, map[bool]swarm.NodeRole{true: "worker", false: "manager"}[is("worker")])
		switch h.interrupted = is("interrupted"); {
		case is("leader"):
			n.ManagerStatus.Leader = true
		case is("down"):
			n.Status.State = swarm.NodeStateDown
		case is("done"), is("interrupted"):
			h.build.Version = "1.3.0"
		case is("newer"):
			h.build.Version = "1.10.0"
		}
		u.named, u.nodes = append(u.named, h), append(u.nodes, n)
	}
	u.manager = lists{nodes: u.nodes}
	return u
}

func TestTheLeaderIsUpgradedAfterTheOtherManagersAndBeforeTheWorkers(t *testing.T) {
	for _, c := range []struct{ nodes, want, refusal string }{ // + marks an installation
		{"worker leader follower", "+follower +leader +worker", ""},
		{"leader follower down", "+down +follower +leader", ""},
		{"done-worker leader follower done", "done +follower +leader done-worker", ""},
		{"leader interrupted", "+interrupted +leader", ""},
		{"leader newer-worker", "+leader newer-worker", "would get the older 1.3.0"},
	} {
		u := upgrading(t, c.nodes)
		err := u.plan(t.Context())
		var got []string
		for _, m := range u.members {
			got = append(got, map[bool]string{true: "+"}[m.install != nil]+m.String())
		}
		if !fails(err, c.refusal) || strings.Join(got, " ") != c.want {
			t.Errorf("%+v: got %s, %v", c, got, err)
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
