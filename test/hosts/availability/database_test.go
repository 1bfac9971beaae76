//go:build root

package availability

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/test/hosts/fixtures/inbox"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// hidesMembers checks that the proxy reaches etcd and Patroni, and that an application does not.
func hidesMembers(s *site) {
	for host, port := range map[string]string{"etcd-1": "2379", "db-1": "8008"} {
		addr := strings.Fields(s.do("exec pg_proxy getent ahostsv4 " + host))[0]
		get := " curl -fsS --connect-timeout 2 http://" + addr + ":" + port + "/health"
		s.do("exec pg_proxy" + get)
		if r := s.Try(s.nodes[0], "exec shop_web"+get); r.Exit != 7 && r.Exit != 28 { // refused, or timed out
			s.T.Errorf("the application asks %s: %+v", host, r)
		}
	}
}

func sendsAlerts(s *site) {
	in := inbox.Start(s.Fleet, s.nodes[0])
	s.do("swarm update --alert-after 8s")
	s.do("alert receiver add --no-test --logs all " + in.URL + "/all")
	s.awaitMembers()
	for _, x := range []struct {
		check, reason string
		cause, repair func()
	}{
		{"standbys", "1 of 2 standbys stream", func() {
			s.sql("alter user replicator nologin")
			s.sql("select pg_terminate_backend(min(pid)) from pg_stat_replication")
		}, func() { s.sql("alter user replicator login") }},
		{"archive", "WAL files wait for the archive", func() {
			s.s3Refuses.Store(true)
			s.sql("insert into entries values (0); select pg_switch_wal()")
		}, func() { s.s3Refuses.Store(false) }},
	} {
		job := "pg_check-" + x.check
		s.do("service update --detach --no-resolve-image "+job+" --args", "check "+x.check+" 0")
		x.cause()
		s.Prints(s.nodes[0], "job run --replace "+job, "non-zero exit")
		if call := in.Await("all", "firing job "+job); !strings.Contains(call.Body, x.reason) {
			s.T.Errorf("no %q in %s", x.reason, call.Body)
		}
		x.repair()
		s.sql("insert into entries values (0); select pg_switch_wal()") // wakes the archiver
		s.do("service rollback --detach " + job)
		s.do("job run --replace " + job)
	}
	s.do("alert receiver rm all")
}

func restoresTable(s *site) {
	s.sql(`set role app; create table orders (id int) partition by range (id); create table all_orders partition of orders default;
		insert into orders select generate_series(1, 100)`)
	minute := time.Now().Add(time.Minute).Truncate(time.Minute)
	<-time.After(time.Until(minute))
	s.startWriter()
	s.sql("insert into orders values (101)")
	s.sql("drop table orders")
	if out := s.follow("Look at it"); strings.Count(out, "full backup:") < 2 { // the newest backup lacks the table
		s.T.Error("the job made no backup")
	}
	s.follow("Bring back a dropped table", "2026-12-29 13:06", minute.UTC().Format("2006-01-02 15:04"))
	if got := s.sql("set role app; select count(*) from orders"); got != "100" {
		s.T.Errorf("%s orders, want 100", got)
	}
}

// updatesOneAtATime changes the image, the password for replication and a shared setting as the README says.
func updatesOneAtATime(s *site) {
	writer := s.startWriter()
	before := map[string][]fleet.Task{"pg_db": s.Running(s.nodes[0], "pg_db", 3), "pg_etcd": s.Running(s.nodes[0], "pg_etcd", 3)}
	s.sql("create user replicator2 replication password 'second'")
	s.write("secrets/replication_password", "second\n")
	s.write("image/patroni.yml", strings.Replace(s.read("image/patroni.yml"), "username: replicator", "username: replicator2", 1))
	s.do("service run pg_tools patronictl edit-config --force -p max_connections=200")
	watcher := s.startClient(func() []string { return s.nodes }, func(_ context.Context, node string) error {
		var services []swarm.Service
		err := s.Call(node, http.MethodGet, "/services?status=true", nil, &services)
		for _, x := range services {
			if before[x.Spec.Name] != nil && x.ServiceStatus.RunningTasks < 2 {
				return fmt.Errorf("%s has %d healthy members", x.Spec.Name, x.ServiceStatus.RunningTasks)
			}
		}
		return err
	})
	s.shell("skep stack deploy")
	s.checkNoFailure(watcher)
	s.awaitSuccess(writer)
	s.T.Logf("writes paused for up to %v", writer.longestPause())
	if got := s.sql("drop user replicator; show max_connections"); got != "200" {
		s.T.Errorf("max_connections is %s", got)
	}
	for service, tasks := range before {
		s.checkRestarted(service, tasks)
	}
}

// reachesNewAddress checks that a member reaches one whose task was replaced since their last contact. A switchover
// needs that, as does the vote in a failover.
func reachesNewAddress(s *site) {
	switchTo := func(member fleet.Task) {
		name := strings.Replace(member.Name, "pg_db.", "db-", 1)
		// Patroni takes a former primary out of the quorum until that has reported that it streams.
		s.Prints(s.nodes[0], "exec pg_db patronictl list --format tsv", name+"\tQuorum Standby\tstreaming")
		s.awaitMembers()
		out := s.do("service run pg_tools patronictl switchover --force --candidate " + name)
		if primary := s.awaitMembers(); primary.Name != member.Name {
			s.T.Fatalf("the primary is %s, want %s:\n%s", primary.Name, member.Name, out)
		}
	}
	first, members := s.awaitMembers(), s.Running(s.nodes[0], "pg_db", 3)
	second := members[slices.IndexFunc(members, func(t fleet.Task) bool { return t.Name != first.Name })]
	switchTo(second)
	switchTo(first)
	s.Do(second.Node, "stop", s.Container(second))
	s.awaitMembers()
	switchTo(second)
}

func replacesServer(s *site) {
	writer, db := s.startWriter(), s.awaitMembers()
	members := s.Running(s.nodes[0], "pg_etcd", 3)
	etcd := members[slices.IndexFunc(members, func(t fleet.Task) bool { return t.Node == db.Node })]
	s.s3Hangs.Store(true) // a failover does not depend on S3
	began := time.Now()
	s.Skep("machine", "kill", db.Node)
	s.awaitRemoval(db.Node)
	s.T.Logf("without S3, all writes work after %v", s.awaitSuccess(writer).Sub(began).Round(time.Second))
	s.s3Hangs.Store(false)
	s.nodes = append(s.others(db.Node), "m4")
	s.do("node demote " + db.Node)
	s.Eventually("the node is removed", func() string {
		return fleet.Wants(0, s.Try(s.nodes[0], "node rm --force "+db.Node).Exit, "as the exit code")
	})
	s.createServers("m4")
	s.Do("m4", "swarm join --advertise-addr eth0 --token", s.do("swarm join-token -q manager"), s.IP(s.nodes[0])+":2377")
	volume := strings.NewReplacer(".", "-").Replace
	s.follow("Replace a server", "pg_etcd-2", volume(etcd.Name), "pg_db-3", volume(db.Name))
	s.awaitMembers()

	// Without a second of the old servers, writes need both new members.
	s.Skep("machine", "kill", s.nodes[1])
	s.awaitRemoval(s.nodes[1])
	s.awaitSuccess(writer)
	s.Skep("machine", "start", s.nodes[1])
}

func restoresCluster(s *site) {
	s.startWriter().stop()
	s.do("service run pg_tools on-primary", "pgbackrest check") // archives the last rows now
	s.Skep("machine", append([]string{"rm", "-f"}, s.nodes...)...)
	s.startSwarm("n1", "n2", "n3")
	// The user forgets RESTORE, and interrupts the set-up of an empty database.
	s.s3Hangs.Store(true)
	s.shell("skep stack deploy --detach")
	s.Prints(s.nodes[0], "service logs pg_db", "running post_bootstrap")
	s.do("service update --detach --force --update-parallelism 0 pg_db")
	s.Prints(s.nodes[0], "service logs pg_db", "Cancelling long running task post_bootstrap")
	s.s3Hangs.Store(false)
	s.Prints(s.nodes[0], "service logs pg_db", "deploy with RESTORE=latest")
	s.follow("After the loss of all servers")
}
