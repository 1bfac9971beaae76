//go:build root

package incidents

import (
	"fmt"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/skep-dev/skep/test/hosts/fixtures/webclient"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// wasVisited waits until the leader has the result of a visit: one that was made before the next, which the site logs.
func wasVisited(s *site) {
	s.Eventually("two visits", func() string {
		return fleet.Wants(2, min(2, strings.Count(s.Try("m1", "service logs "+s.stack+"_web").Out, "skep-check")), "visits")
	})
}

// watched deploys a release with a watch.
func watched(fault string) step {
	return func(s *site) {
		s.app.labels = "skep.update.watch: 3m"
		s.deploy("1", fault)
	}
}

// remembered checks that the timeline has some words.
func remembered(words ...string) step {
	return func(s *site) { s.Prints("m2", "timeline "+s.stack, words...) }
}

func remove(service string) step { return func(s *site) { s.Do("m2", "service rm "+service) } }

// ordersFail adds a service at which three clients order, first with success. Most of their requests are served.
func ordersFail(s *site) {
	host := s.stack + ".plain.test"
	post := func(node, path string) {
		get := "busybox wget -qO/dev/null --header 'Host: " + host + "' http://" + s.IP("m1")
		s.Inside(node, strings.Repeat(get+"; ", 7)+get+path+" --post-data 1; true")
	}
	order := func() {
		for _, node := range s.nodes {
			post(node, "/order")
		}
	}
	create("--http-tls off --http-host "+host, "none")(s)
	webclient.Served(s.Fleet, "m1", "http://"+host+"/", nil, http.StatusOK)
	order()
	post("m1", "/fault/orders")
	for range 4 {
		order()
		time.Sleep(12 * time.Second)
	}
}

// fillMount adds a service with a directory of another file system, which is full.
func fillMount(s *site) {
	dir := s.DataRoot("m2") + "-small"
	s.Inside("m2", fmt.Sprintf("mkdir %[1]s && mount -t tmpfs -o size=1m small %[1]s && fallocate -l 1M %[1]s/full", dir))
	create("--constraint node.hostname==m2 --mount type=bind,dst=/data,src="+dir, "none")(s)
}

// stallLogs has the site print much to a syslog server that reads nothing.
func stallLogs(s *site) {
	l, err := net.Listen("tcp", net.JoinHostPort(s.OwnAddr("m1"), "0"))
	if err != nil {
		s.T.Fatal(err)
	}
	s.T.Cleanup(func() { l.Close() })
	s.app.service = fmt.Sprintf(`logging: {driver: syslog, options: {syslog-address: "tcp://%s"}}`, l.Addr())
	s.app.labels = `skep.update.watch: "off"` // a watch would blame the fault on this deploy
	s.deploy("1", "none")
	s.Prints("m1", "timeline "+s.stack, "revision 2: served")
	fault("print")(s)
}

// refuseClients has PostgreSQL reject all connections over the network.
func refuseClients(s *site) {
	s.Do("m1", "exec "+s.stack+"_db psql -U postgres -c", `DO $$ BEGIN
		EXECUTE format('COPY (VALUES (''host all all all reject'')) TO %L', current_setting('hba_file')); PERFORM pg_reload_conf();
	END $$`)
}
