package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"slices"
	"strconv"
	"strings"
)

// line is a line of the table in docs/benchmarks.md.
type line struct {
	text    string
	name    string   // the measurement; empty: text is the title of the lines that follow
	figures []string // of the measurement
	beside  string   // what they are compared with, if not with the peer's
	other   string   // the measurement's figure of it
}

var lines = []line{
	{text: "Containers"},
	{text: "`run -d`", name: "container-start", figures: []string{"run-d-bridge"}},
	{text: "CPU time of `run -d`", name: "container-start", figures: []string{"run-d-bridge-cpu"}},
	{text: "Create and start through the API", name: "container-start", figures: []string{"create-start-bridge"}},
	{text: "The same without a network", name: "container-start", figures: []string{"beside-runc-alone"}},
	{text: "`exec`", name: "copies", figures: []string{"exec"}},
	{text: "`cp` of 1 GB into a container, and out of it", name: "copies", figures: []string{"cp-1GB-in", "cp-1GB-out"}},
	{text: "1 GB of logs written, and read", name: "copies", figures: []string{"log-1GB-written", "logs-1GB"}},
	{text: "Image of 200 MB pulled", name: "pulls", figures: []string{"pull-200MB"}},
	{text: "`ps` with 500 containers, `image ls` with 500 images", name: "lists", figures: []string{"ps-500", "image-ls-500"}},
	{text: "Build of five steps, and again from the cache", name: "builds", figures: []string{"build-cold", "build-cached"}},
	{text: "Build with 10,000 new files, and again", name: "builds", figures: []string{"build-10k-files", "build-10k-files-again"}},
	{text: "CPU time of the commands `version`, `ps` and `run -d`", name: "commands", figures: []string{"version", "ps", "run-d"}},
	{text: "The API does not answer while the daemon restarts", name: "restart", figures: []string{"restart-silent"}},

	{text: "Services"},
	{text: "1 replica running", name: "replicas", figures: []string{"replicas-1"}},
	{text: "100 replicas running", name: "replicas", figures: []string{"replicas-100"}},
	{text: "CPU time until 100 replicas run", name: "replicas", figures: []string{"replicas-100-cpu"}},
	{text: "First page of a new service, and of its next version", name: "serving", figures: []string{"serving-first-page", "serving-next-version"}},
	{text: "Name of a new service known on another node", name: "name", figures: []string{"name-after-create"}},
	{text: "`GET /tasks` with 10,000 tasks", name: "large-lists", figures: []string{"tasks-10k"}},
	{text: "`service ls` with 1,000 services", name: "large-lists", figures: []string{"service-ls-1k"}},

	{text: "Failures"},
	{text: "Host lost: its tasks run elsewhere", name: "host-lost", figures: []string{"host-lost-tasks-elsewhere"}},
	{text: "Leader lost: the next write succeeds", name: "leader-lost", figures: []string{"leader-lost-writes-again"}},
	{text: "Leader lost: its tasks run elsewhere", name: "leader-lost", figures: []string{"leader-lost-tasks-elsewhere"}},
	{text: "Leader lost: 1,000 nodes connected to the next one", name: "sessions-lost", figures: []string{"sessions-lost-all-told"}},
	{text: "Tasks replaced in a minute of load 40", name: "busy", figures: []string{"busy-tasks-replaced"}},

	{text: "Managers"},
	{text: "Configs written per second, 3 managers, 8 clients", name: "writes", figures: []string{"writes-configs"}},
	{text: "Services written per second, 3 managers, 8 clients", name: "writes", figures: []string{"writes-services"}},
	{text: "Configs written per second through a follower", name: "writes", figures: []string{"writes-configs-at-follower"}},
	{text: "Configs written per second, 3 managers, 64 clients", name: "etcd", figures: []string{"etcd-writes-64-clients"}},
	{text: "100,000 tasks scheduled on 1,000 nodes", name: "scheduler", figures: []string{"scheduler-1k-nodes-100k-tasks"}},
	{text: "1,000,000 tasks scheduled on 10,000 nodes", name: "scheduler", figures: []string{"scheduler-10k-nodes-1M-tasks"}},
	{text: "Raft log for each task until it runs", name: "log-per-task", figures: []string{"log-per-task"}},
	{text: "CPU time of 3 idle managers in 40 s, 10 services", name: "rest", figures: []string{"rest-cpu-40s"}},
	{text: "CPU time until 100,000 tasks run on 1,000 simulated nodes", name: "scale", figures: []string{"scale-1000-run-cpu"}},
	{text: "CPU time until 1,000,000 tasks run on 10,000 simulated nodes", name: "scale", figures: []string{"scale-10000-run-cpu"}},

	{text: "Without a registry"},
	{text: "A changed line until three nodes serve it", name: "deploy", figures: []string{"deploy-changed-line"}},
	{text: "An image of 100 MB runs on a second node", name: "deploy", figures: []string{"deploy-second-node"}},
	{text: "The first of ten nodes sends it", name: "deploy", figures: []string{"deploy-first-holder-sends"}},

	{text: "A volume of 1 GB"},
	{text: "Moved to another worker, until its service runs there", name: "data", figures: []string{"data-move"}},
	{text: "The service is away in a move while 1 % of the files change", name: "data", figures: []string{"data-away"}},
	{
		text: "Peak memory in a move: leader, source, destination", name: "data",
		figures: []string{"data-memory-leader", "data-memory-source", "data-memory-destination"},
	},
	{text: "First backup", name: "data", figures: []string{"data-backup-first"}},
	{text: "Next backup, after 1 % of the files have changed", name: "data", figures: []string{"data-backup-incremental"}},

	{text: "Dashboard"},
	{text: "List of 1,000 services with 10,000 tasks loaded in Chromium", name: "dashboard", figures: []string{"dashboard-list"}},
	{text: "CPU time of the manager for each browser with this list", name: "dashboard", figures: []string{"dashboard-cpu-a-browser"}},
	{text: "Memory that an idle manager keeps after a visit", name: "dashboard", figures: []string{"dashboard-memory"}},

	{text: "Memory"},
	{text: "Idle daemon without a swarm", name: "memory", figures: []string{"memory-idle-daemon"}},
	{text: "Idle manager", name: "memory", figures: []string{"memory-idle-manager"}},
	{text: "Each task, with its shim", name: "memory", figures: []string{"memory-a-task"}},

	{text: "Networks, one TCP stream between two hosts"},
	{text: "Host to host", name: "throughput", figures: []string{"throughput-hosts-1"}},
	{text: "Overlay", name: "throughput", figures: []string{"throughput-overlay-1"}, beside: "plain VXLAN", other: "throughput-plain-vxlan-1"},
	{text: "Virtual address of a service", name: "throughput", figures: []string{"throughput-virtual-address-1"}},
	{text: "Published port, task on the same node", name: "throughput", figures: []string{"throughput-published-1"}},
	{text: "Published port, task on another node", name: "throughput", figures: []string{"throughput-published-elsewhere-1"}, beside: "HAProxy", other: "throughput-haproxy-1"},
	{text: "Encrypted overlay without IPsec in the kernel", name: "throughput", figures: []string{"throughput-encrypted-1"}, beside: "WireGuard in Go", other: "throughput-wireguard-1"},

	{text: "Gateway, on one core"},
	{text: "Requests per second, kept connections", name: "gateway", figures: []string{"gateway-kept-requests"}, beside: "Traefik", other: "gateway-kept-requests-traefik"},
	{text: "CPU time of a request, kept connections", name: "gateway", figures: []string{"gateway-kept-cpu"}, beside: "Traefik", other: "gateway-kept-cpu-traefik"},
	{text: "The same", name: "gateway", figures: []string{"gateway-kept-cpu"}, beside: "HAProxy", other: "gateway-kept-cpu-haproxy"},
	{text: "The same", name: "gateway", figures: []string{"gateway-kept-cpu"}, beside: "nginx", other: "gateway-kept-cpu-nginx"},
	{text: "CPU time of a request, kept connections with TLS", name: "gateway", figures: []string{"gateway-tls-kept-cpu"}, beside: "Traefik", other: "gateway-tls-kept-cpu-traefik"},
	{text: "The same", name: "gateway", figures: []string{"gateway-tls-kept-cpu"}, beside: "HAProxy", other: "gateway-tls-kept-cpu-haproxy"},
	{text: "CPU time of a request with its own TLS connection", name: "gateway", figures: []string{"gateway-tls-short-cpu"}, beside: "Traefik", other: "gateway-tls-short-cpu-traefik"},
	{text: "The same", name: "gateway", figures: []string{"gateway-tls-short-cpu"}, beside: "HAProxy", other: "gateway-tls-short-cpu-haproxy"},
	{text: "CPU time to Traefik's: kept connections, with TLS, new connections, with TLS", name: "gateway", figures: []string{
		"gateway-kept-cpu-to-traefik", "gateway-tls-kept-cpu-to-traefik", "gateway-short-cpu-to-traefik", "gateway-tls-short-cpu-to-traefik",
	}},
}

// runsInTable are the runs of each measurement for the table. All together take about 40 minutes.
var runsInTable = map[string]int{
	"container-start": 11, "pulls": 3, "lists": 5, "builds": 3, "commands": 10, "restart": 5, "replicas": 3, "rest": 3,
	"serving": 5, "name": 5, "large-lists": 5, "writes": 3, "etcd": 2, "throughput": 3, "dashboard": 3, "gateway": 3, "data": 3,
	"deploy": 5, // and one of the others
}

// table runs all measurements of lines and prints them. One that fails is left out of the table.
func table(ctx context.Context, out io.Writer) error {
	if os.Getenv("SIZES") == "" { // of scale
		if err := errors.Join(os.Setenv("SIZES", "1000,10000"), os.Setenv("RUN_ONLY", "true")); err != nil {
			return err
		}
	}
	done := map[string]*bench{}
	var errs []error
	for _, l := range lines {
		i := slices.IndexFunc(measurements(), func(m measurement) bool { return m.name == l.name })
		if _, ran := done[l.name]; ran || i < 0 {
			continue
		}
		m := measurements()[i]
		m.runs = max(1, runsInTable[m.name])
		b, err := measure(ctx, m, os.Stderr)
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", m.name, err))
			fmt.Fprintf(os.Stderr, "%s has failed; its error follows the table\n", m.name)
		}
		if ctx.Err() != nil {
			break
		}
		done[l.name] = b
	}
	fmt.Fprintln(out, "| Measurement | skep | Compared with | Measured by `make bench NAME=` |\n|---|---|---|---|")
	for _, l := range lines {
		if l.name == "" {
			fmt.Fprintf(out, "| **%s** | | | |\n", l.text)
		} else if b := done[l.name]; b != nil {
			ours, peer := b.cells(l)
			fmt.Fprintf(out, "| %s | %s | %s | `%s` |\n", l.text, ours, peer, l.name)
		}
	}
	return errors.Join(errs...)
}

// cells returns what a line shows of a measurement.
func (b *bench) cells(l line) (ours, peer string) {
	var left, right []string
	name := l.beside
	for _, figure := range l.figures {
		if v := b.seen[figure][b.ours]; len(v) > 0 {
			left = append(left, amount(b.value(figure, v), b.units[figure]))
		}
		if other, v := b.beside(figure); other != nil && l.other == "" {
			name, right = other.name, append(right, amount(b.value(figure, v), b.units[figure]))
		}
	}
	if v := b.seen[l.other][b.ours]; len(v) > 0 {
		right = append(right, amount(b.value(l.other, v), b.units[l.other]))
	} else if l.other != "" {
		right = append(right, "not measured")
	}
	if len(right) > 0 {
		peer = name + " " + strings.Join(right, ", ")
	}
	return strings.Join(left, ", "), peer
}

// amount formats a value with three digits and its unit.
func amount(v float64, unit string) string {
	places := 0
	if v != 0 {
		places = 2 - int(math.Floor(math.Log10(math.Abs(v))))
	}
	scale := math.Pow10(places)
	s := strconv.FormatFloat(math.Round(v*scale)/scale, 'f', max(0, places), 64)
	if whole := strings.IndexByte(s+".", '.'); whole > 3 {
		for i := whole - 3; i > 0; i -= 3 {
			s = s[:i] + "," + s[i:]
		}
	}
	unit = strings.TrimPrefix(unit, "CPU ") // the text says so
	if unit == "" || unit == "1/s" {
		return s
	}
	return s + " " + unit
}
