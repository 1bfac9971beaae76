package revisions

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/plan"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/gateways"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/manager/volumes/volumetest"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// transition is a row of the state machine's table: what arrange changes in the usual scene, and the step's result.
type transition struct {
	arrange func(*scene)
	want    string
}

// testPhase checks the steps of a revision in a phase. Each must give the same result when it is repeated, and the
// store must accept its writes.
func testPhase(t *testing.T, phase cluster.Phase, table map[string]transition) {
	for name, c := range table {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newScene(t, phase)
				if c.arrange != nil {
					c.arrange(s)
				}
				s.store(t)

				got, changes := s.step()
				if got != c.want {
					t.Errorf("got  %s\nwant %s", got, c.want)
				}
				if again, same := s.step(); again != got || !store.Equal(same, changes) {
					t.Errorf("the same facts give another result: %s", again)
				}
				if len(changes) > 0 {
					s.Write(changes...)
				}
			})
		})
	}
}

var crash = &cluster.Failure{Code: cluster.FailedStart, Service: web}

func TestAWaitingRevision(t *testing.T) {
	testPhase(t, cluster.Waiting, map[string]transition{
		"starts": {nil, "starting"},
		"migrates at once without data": {
			func(s *scene) { s.wanted[0].Labels[labels.HookPre] = "migrate" }, "migrating",
		},
		"backs up data before a migration": {(*scene).withHook, "backing-up"},
		"first starts the database of a removed stack": {
			func(s *scene) {
				s.withHook()
				s.wanted[0].Labels[labels.HookOnCreate] = "true"
				s.live, s.first.Applied = nil, false
			},
			"waiting; waits for its databases to start, for their backups; create shop_db",
		},
		"fails if that database does not start": {
			func(s *scene) {
				s.withHook()
				s.r.Order.Early, s.services[db] = []string{db}, serviceStatus{failure: crash}
			},
			"failed start",
		},
		"fetches the data that it restores": {
			func(s *scene) { s.r.Restores = []cluster.Restore{{Backup: "b"}} }, "fetching",
		},
		"has a copy cleaned": {
			func(s *scene) { s.r.Copy = &cluster.DataCopy{From: "live", Via: "temporary"} }, "preparing",
		},
		"ends with its content": {func(s *scene) { s.r.ConfigID = "removed" }, "superseded"},
		"fails with the access of its client": {
			func(s *scene) { s.r.Order.Grant = "revoked" }, "failed access-ended",
		},
	})
}

func TestARevisionThatBacksUp(t *testing.T) {
	point := func(p cluster.RestorePoint, elapsed time.Duration) func(*scene) {
		return func(s *scene) {
			s.withHook()
			p.Service = db
			s.r.RestorePoints, s.elapsed = []cluster.RestorePoint{p}, elapsed
		}
	}

	testPhase(t, cluster.BackingUp, map[string]transition{
		"asks for a backup": {
			point(cluster.RestorePoint{}, 0), "backing-up; waits for the backup of shop_db; back up shop_db",
		},
		"migrates after it": {point(cluster.RestorePoint{Done: true}, 0), "migrating"},
		"repeats one that is gone": {
			point(cluster.RestorePoint{Backups: []string{"gone"}}, time.Minute),
			"backing-up; waits for the backup of shop_db: it was cancelled; back up shop_db",
		},
		"is blocked without one": {point(cluster.RestorePoint{Err: "no room"}, backupWait), "blocked; back up shop_db"},
		"migrates without one if that is accepted": {
			func(s *scene) {
				point(cluster.RestorePoint{Err: "no room"}, 0)(s)
				s.r.Accepted = []cluster.Risk{plan.NoRestorePoint(db, "", "")}
			},
			"migrating",
		},
	})
}

func TestARevisionThatReplacesData(t *testing.T) {
	transfer := func(x cluster.Transfer) func(*scene) {
		return func(s *scene) {
			x.ID, x.Since = "t", time.Now()
			s.Write(store.Transfers.Create(&x))
			s.r.Restores = []cluster.Restore{{Backup: "b", Transfer: "t"}}
		}
	}

	testPhase(t, cluster.Preparing, map[string]transition{
		"submits the temporary stack": {
			func(s *scene) { s.r.Copy = &cluster.DataCopy{From: "live", Via: "temporary"} },
			"preparing; waits for the data of live to be loaded in temporary; makeTemporary",
		},
		"fails with that": {
			func(s *scene) {
				s.r.Copy = &cluster.DataCopy{From: "live", Via: "temporary"}
				failure := &cluster.Failure{Code: cluster.FailedMigration}
				s.AddRevision(cluster.Revision{Stack: "temporary", Failure: failure}, cluster.Failed)
			},
			"failed cleaning",
		},
	})
	testPhase(t, cluster.Fetching, map[string]transition{
		"waits for the download": {
			transfer(cluster.Transfer{Phase: cluster.TransferCopying}), "fetching; waits for the download of backup b",
		},
		"restores after it": {transfer(cluster.Transfer{Phase: cluster.TransferCopying, Fetched: true}), "restoring"},
		"fails with it":     {transfer(cluster.Transfer{Phase: cluster.TransferFailed}), "failed restore"},
		"fails without room": {
			transfer(cluster.Transfer{Phase: cluster.TransferFailed, NoRoom: true}), "failed no-room",
		},
	})
	testPhase(t, cluster.Restoring, map[string]transition{
		"stops the services first": {
			transfer(cluster.Transfer{Phase: cluster.TransferCopying, Staged: true}),
			"restoring; waits for the newer version to stop",
		},
	})
}

func TestAMigratingRevision(t *testing.T) {
	read := func(s *scene) {
		s.withHook()
		s.r.Order.Schemas = &cluster.Schemas{}
	}

	testPhase(t, cluster.Migrating, map[string]transition{
		"reads the schemas first": {(*scene).withHook, "migrating; readSchemas"},
		"does not after an election": {
			func(s *scene) {
				s.withHook()
				s.since = s.since.Add(time.Second)
			},
			"migrating; update shop_web",
		},
		"writes the service": {read, "migrating; update shop_web"},
		"waits for its hook": {
			func(s *scene) {
				read(s)
				s.written(serviceStatus{migrates: true})
			},
			"migrating",
		},
		"starts after it": {
			func(s *scene) {
				read(s)
				s.written(serviceStatus{})
			},
			"starting",
		},
		"is rolled back if it fails": {
			func(s *scene) {
				read(s)
				s.written(serviceStatus{failure: &cluster.Failure{Code: cluster.FailedMigration, Service: web}})
			},
			"failed migration; back to 1",
		},
	})
}

func TestAStartingRevision(t *testing.T) {
	crashes := func(change func(*scene)) func(*scene) {
		return func(s *scene) {
			change(s)
			s.written(serviceStatus{failure: crash})
		}
	}
	slow := func(build *cluster.Build) func(*scene) {
		return func(s *scene) {
			s.written(serviceStatus{})
			s.r.Build, s.elapsed = build, time.Hour
		}
	}

	testPhase(t, cluster.Starting, map[string]transition{
		"writes the service":  {nil, "starting; update shop_web"},
		"waits for its tasks": {func(s *scene) { s.written(serviceStatus{serves: true}) }, "starting"},
		"waits for a service of which nothing is known": {
			func(s *scene) {
				s.written(serviceStatus{})
				s.services = nil
			},
			"starting",
		},
		"checks once they are ready":   {func(s *scene) { s.written(serviceStatus{ready: true}) }, "checking"},
		"is rolled back after a crash": {crashes(func(*scene) {}), "failed start; back to 1"},
		"stays if it is the first": {
			crashes(func(s *scene) { s.r.Order.Fallback = 0 }), "failed start; stays first",
		},
		"stays if its files say so": {
			crashes(func(s *scene) {
				s.wanted[0].UpdateConfig = &swarm.UpdateConfig{FailureAction: swarm.UpdateFailureActionPause}
			}),
			"failed start; stays failure-action",
		},
		"stays if it is a restart": {
			crashes(func(s *scene) { s.r.Cause, s.r.Order.Only = cluster.ByRestart, []string{web} }),
			"failed start; stays rollback",
		},
		"stays if the service had failed before": {
			crashes(func(s *scene) { s.r.Order.Ailing = []string{web} }), "failed start; stays earlier",
		},
		"stays if a user removes the service": {
			func(s *scene) {
				s.written(serviceStatus{})
				s.live = nil
			},
			"failed interrupted; stays user",
		},
		"fails with a refused write":    {func(s *scene) { s.refusal = errors.New("no") }, "failed refused; back to 1"},
		"has a time limit for a commit": {slow(&cluster.Build{}), "failed timeout; back to 1"},
		"has none by hand":              {slow(nil), "starting"},
	})
}

func TestARevisionThatIsChecked(t *testing.T) {
	result := func(r gateways.Verdict) func(*scene) {
		return func(s *scene) { s.sites = map[string]gateways.Verdict{web: r} }
	}

	testPhase(t, cluster.Checking, map[string]transition{
		"begins the check":    {nil, "checking; check shop_web"},
		"waits for its end":   {result(gateways.Verdict{}), "checking"},
		"is monitored then":   {result(gateways.Verdict{Ended: true}), "monitoring"},
		"fails with the site": {result(gateways.Verdict{Ended: true, Failure: "500"}), "failed check; back to 1"},
		"fails with a crash":  {func(s *scene) { s.written(serviceStatus{failure: crash}) }, "failed start; back to 1"},
		"names a service that runs nowhere": {
			func(s *scene) {
				result(gateways.Verdict{Ended: true})(s)
				s.wanted[0].Mode = swarm.ServiceMode{Global: &swarm.GlobalService{}}
				s.live[0] = s.wanted[0]
			},
			"monitoring; service shop_web has not run, since no node suits it",
		},
		"waits for a task that has ended since its check": {
			func(s *scene) {
				result(gateways.Verdict{Ended: true})(s)
				s.written(serviceStatus{})
			},
			"checking",
		},
		"is not monitored as the first": {
			func(s *scene) {
				result(gateways.Verdict{Ended: true})(s)
				s.r.Order.Fallback = 0
			},
			"served",
		},
	})
}

// after returns the arrangement of a monitoring of which some periods are over, each with the same requests.
func after(periods int, each cluster.RequestCounts) func(*scene) {
	return func(s *scene) {
		s.elapsed = time.Duration(periods) * cluster.DefaultWatch / 10
		s.traffic = map[string]siteTraffic{web: {periods: slices.Repeat([]cluster.RequestCounts{each}, periods)}}
	}
}

func TestAMonitoredRevision(t *testing.T) {
	problem := func(kind health.Kind, name string) func(*scene) {
		return func(s *scene) {
			after(1, requests(30, 0))(s)
			began := cluster.Problem{Name: name, ServiceID: name, Since: time.Now().Add(time.Second)}
			s.problems = []skepapi.ProblemStatus{{Condition: string(kind), Problem: began}}
		}
	}

	testPhase(t, cluster.Monitoring, map[string]transition{
		"waits for the end": {after(5, requests(30, 0)), "monitoring"},
		"serves then": {
			after(10, requests(30, 0)), "served; service shop_web works as well as before: " +
				"0 of 300 requests failed after the deploy, and 0 of 1000 in the hour before",
		},
		"is not judged without traffic": {
			after(10, requests(0, 0)), "served; service shop_web had no problem, but was not judged for too little " +
				"traffic: 0 of 0 requests failed after the deploy, and 0 of 1000 in the hour before",
		},
		"is not judged without reports": {
			after(10, cluster.RequestCounts{Requests: 30, Served: 30, Incomplete: true}),
			"served; service shop_web was not judged: a gateway has not reported its requests",
		},
		"outlasts a burst of errors":        {after(burstPeriods, requests(30, 30)), "monitoring"},
		"is rolled back if they go on":      {after(5, requests(30, 15)), "failed regression; back to 1"},
		"is rolled back without replicas":   {problem(health.Replicas, web), "failed regression; back to 1"},
		"ignores a problem of another site": {problem(health.Replicas, "wiki_web"), "monitoring"},
		"ends with an update by a user": {
			func(s *scene) { s.live[0] = site("web:3") },
			"served; its monitoring has ended with a change of service shop_web",
		},
		"stays with a new volume": {
			func(s *scene) {
				after(5, requests(30, 15))(s)
				s.wanted[0].TaskTemplate.ContainerSpec.Mounts = volumetest.Mounts("shop_uploads").Mounts
			},
			"failed regression; stays new-volume",
		},
	})
}

func TestAWorseRevisionIsRolledBackOnlyIfItsMigrationHasChangedNothing(t *testing.T) {
	schemas := func(before, now *cluster.Schemas) func(*scene) {
		return func(s *scene) {
			after(5, requests(30, 15))(s)
			s.withHook()
			s.r.Order.Schemas, s.schemas = before, now
		}
	}
	one, other := &cluster.Schemas{Sums: map[string]string{db: "1"}}, &cluster.Schemas{Sums: map[string]string{db: "2"}}
	unknown := &cluster.Schemas{Err: "no answer"}

	const stays = "failed regression; stays migrated"
	testPhase(t, cluster.Monitoring, map[string]transition{
		"it asks for the schemas": {schemas(one, nil), "monitoring; readSchemas"},
		"they are the same":       {schemas(one, one), "failed regression; back to 1"},
		"they differ":             {schemas(one, other), stays},
		"they cannot be read":     {schemas(one, unknown), stays},
		"they could not be read":  {schemas(unknown, unknown), stays},
		"no leader has read them": {schemas(nil, one), stays},
	})
}
