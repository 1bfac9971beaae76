package nodes

import (
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes/volumetest"
)

func TestRisksAndOutages(t *testing.T) {
	s := volumetest.New(t, "a", "b")
	for _, old := range s.View().Nodes() {
		n := *old
		n.Manager, n.Description = &cluster.Manager{}, &swarm.NodeDescription{Hostname: n.ID, Resources: swarm.Resources{MemoryBytes: 3 << 30}}
		s.Write(store.Nodes.Update(&n))
	}
	add := func(name string, labels map[string]string, task swarm.TaskSpec, nodes ...string) {
		spec := &swarm.ServiceSpec{Annotations: swarm.Annotations{Name: name, Labels: labels}, TaskTemplate: task}
		s.Write(store.Services.Create(&cluster.Service{ID: name, Spec: spec}))
		for i, node := range nodes {
			s.Start(name, i+1, node, cluster.StateRunning)
		}
	}
	add(cluster.GatewayService, map[string]string{"skep.gateway": "true"}, swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{
		Env: []string{cluster.GatewayEnv + `={"HTTPPort":80,"HTTPSPort":443,"Records":["*.example.com"]}`},
	}})
	add("safe", map[string]string{"skep.http.host": "shop.example.com"}, swarm.TaskSpec{}, "a", "b")
	add("fixed", map[string]string{"skep.http.host": "example.com"}, swarm.TaskSpec{}, "a", "b")
	add("single", nil, swarm.TaskSpec{}, "a")
	add("heap", nil, swarm.TaskSpec{}, "b", "b")
	add("big", nil, swarm.TaskSpec{Resources: &swarm.ResourceRequirements{Reservations: &swarm.Resources{MemoryBytes: 2 << 30}}}, "a", "b")
	s.AddDatabase("db", "a", "skep.keep-data=true")
	s.AddDatabase("loose", "b")
	c := *s.View().Cluster()
	c.Spec = &swarm.Spec{Annotations: swarm.Annotations{Labels: map[string]string{"skep.keep-data": "false"}}}
	s.Write(store.PutCluster(&c))
	s.Write(store.Backups.Create(&cluster.Backup{
		ID: "x", Kind: cluster.BackupDump, State: cluster.BackupDone, Snapshot: "x", Started: time.Now().Add(-9 * time.Hour),
		Dumped: []cluster.TransferVolume{{Name: "dbdata"}},
	}))

	risks, _ := (&API{calls: &calls.Table{Store: s.Store}}).risks(t.Context(), none{})
	var got []string
	for _, r := range risks {
		got = append(got, r.Text)
	}
	wantLines(t, got, "no manager to spare", "db stops with a, which has its data (dbdata); its last backup is 9 hours old",
		"loose starts elsewhere without its data on b (loosedata); skep has no backup", "Clients of example.com",
		"big finds no other node for its replica on a: insufficient resources", "heap has all its 2 replicas on b", "single is down until")
	wantLines(t, planFor(s.View(), s.View().Nodes()[:1]).Outages, "no leader", "db stops while a reboots", "single stops briefly", "Clients of example.com")
}

func wantLines(t *testing.T, got []string, want ...string) {
	t.Helper()
	for i, part := range want {
		if len(got) != len(want) || !strings.Contains(got[i], part) {
			t.Fatalf("got\n%s\nwant %d lines, with %q", strings.Join(got, "\n"), len(want), part)
		}
	}
}
