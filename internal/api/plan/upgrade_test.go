package plan_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/plan/plantest"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
)

// postgresFile returns the file of a PostgreSQL that release 1.3 added, with another image.
func postgresFile(image string) string {
	return databaseFile(strings.NewReplacer("postgres:18", image, ":/d", ":/var/lib/postgresql").Replace(formerPostgres), "sesame")
}

// withPostgres returns a swarm that has deployed each of the images, and has the data of a version.
func withPostgres(t *testing.T, data int, images ...string) *plantest.Swarm {
	s := plantest.New()
	for _, image := range images {
		deploy(t, s, postgresFile(image), false)
	}

	s.Volumes = []skepapi.NodeVolume{keptVolume("app_postgres-data", "db", "PostgreSQL")}
	s.Volumes[0].DatabaseVersion = data

	return s
}

func TestAnotherVersionOfAnAddedPostgreSQLIsUpgradedOrRefused(t *testing.T) {
	for name, c := range map[string]struct {
		live, next string // live is empty if the service has been removed
		data       int
		upgrade    int
		risk       cluster.RiskCode
		refusal    string
	}{
		"the next version":          {live: "postgres:18", next: "postgres:19", data: 18, upgrade: 19, risk: cluster.DatabaseUpgrade},
		"with an extension":         {live: "pgvector/pgvector:0.8-pg18", next: "pgvector/pgvector:0.8-pg20", data: 18, upgrade: 20, risk: cluster.DatabaseUpgrade},
		"a minor version":           {live: "postgres:18", next: "postgres:18.2", data: 18},
		"another image":             {live: "postgres:18", next: "pgvector/pgvector:pg18", data: 18},
		"back to restored files":    {live: "postgres:19", next: "postgres:18", data: 18},
		"an older version":          {live: "postgres:19", next: "postgres:18", data: 19, refusal: "Version 18 cannot read it"},
		"no version":                {live: "postgres:18", next: "postgres", data: 18, refusal: "Name the major version"},
		"without the old server":    {next: "postgres:19", data: 18, refusal: "with the tag 18 first"},
		"from files of a third":     {live: "postgres:19", next: "postgres:20", data: 18, refusal: "with the tag 18 first"},
		"files in the older layout": {live: "postgres:16", next: "postgres:17", risk: cluster.DataSwapped},
	} {
		t.Run(name, func(t *testing.T) {
			s := withPostgres(t, c.data, strings.Fields(c.live)...)
			p := s.Plan(stackOf(t, postgresFile(c.next)), false)

			if err := p.CheckPossible(); (err != nil) != (c.refusal != "") || !strings.Contains(fmt.Sprint(err), c.refusal) {
				t.Errorf("the refusal is %v, want %q", err, c.refusal)
			}
			if got := p.ServiceWrites()[0].Upgrade; got.To != c.upgrade || got.Active() != (c.upgrade != 0) {
				t.Errorf("the upgrade is %+v, want one to %d", got, c.upgrade)
			}
			wantDataRisk(t, p.Risks(), c.risk)
		})
	}
}

func TestARollbackGivesPostgreSQLTheVersionOfItsFiles(t *testing.T) {
	for name, c := range map[string]struct {
		data     int
		withData bool
		want     string
	}{
		"the new files are in place": {data: 19, want: "postgres:19"},
		"they are not":               {data: 18, want: "postgres:18"},
		"the old ones are restored":  {data: 19, withData: true, want: "postgres:18"},
	} {
		t.Run(name, func(t *testing.T) {
			s := withPostgres(t, c.data, "postgres:18", "postgres:19")
			runTask(s, "db", swarm.TaskStateFailed, time.Second)
			if c.withData {
				s.Restores = []cluster.Backup{{Kind: cluster.BackupVolumes, Owner: "app_db"}}
			}

			p := planRollback(s, 1, cluster.OrderOptions{Data: c.withData})
			if err := p.CheckPossible(); err != nil {
				t.Fatal(err)
			}

			s.Apply(t, p)
			if got := s.Service("app_db").Spec.TaskTemplate.ContainerSpec.Image; got != c.want {
				t.Errorf("the image is %s, want %s", got, c.want)
			}
		})
	}
}
