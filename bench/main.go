// Command bench measures skep beside Docker in one run: both in hosts made the
// same way, run after run in turn. `make bench` calls it through run.sh, which
// prepares the binary, the image and the peer.
package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strconv"
	"syscall"
	"time"
)

// measurement is one thing to measure. Its run records figures by the names it
// chooses; hosts are made by it and removed after it.
type measurement struct {
	name, about string
	runs        int
	run         func(context.Context, *bench) error
}

func measurements() []measurement {
	return []measurement{
		{"container-start", "one container: run -d as typed and through the API, beside containerd and runc alone", 11, containerStart},
		{"cli", "the command line alone: CPU of version and help, with no daemon", 30, typed},
		{"commands", "both command lines at one daemon, with 500 containers and 1,000 services: their own CPU", 30, commands},
		{"replicas", "1, 10, 50, 100 replicas to running: wall and CPU seconds", 3, replicas("replicas", plain)},
		{"replicas-overlay", "the same on an overlay network", 3, replicas("replicas-overlay", onOverlay)},
		{"replicas-ingress", "the same with an ingress port", 3, replicas("replicas-ingress", onIngress)},
		{"rescale", "a service scaled from 1 to 50 and back", 3, rescale},
		{"scale", "a control plane alone with 100 to 10,000 nodes and 100 tasks on each: time, memory, log; SIZES=100,1000", 1, scale},
		{"host-lost", "a worker's power cut until its tasks run elsewhere", 3, hostLost},
		{"gateway-host-lost", "a worker's power cut: the slowest GET and POST through the gateway, beside the time until it is Down", 3, gatewayHostLost},
		{"leader-lost", "the leader's power cut until a write succeeds, and until its tasks run elsewhere", 3, leaderLost},
		{"memory", "an idle daemon, an idle manager, and each task with its shim: anonymous and kernel memory", 3, memory},
		{"unattended", "the memory of an idle manager with alerts and backups, beside one without: PEER=FILE for an earlier build", 7, unattended},
		{"installation", "memory and CPU time of an idle node with gateway, dashboard, alerts and backups", 3, installation},
		{"scheduler", "the scheduler alone: 100k tasks on 1k nodes, 1M on 10k", 3, scheduler},
		{"log-per-task", "bytes of Raft log a task, from creation to running", 1, logPerTask},
		{"throughput", "TCP between containers on two hosts: overlay, through a virtual address, encrypted, beside plain VXLAN", 5, throughput},
		{"gateway", "the gateway beside Traefik, HAProxy and nginx: requests a second, CPU and latency, with and without TLS", 3, gateway},
		{"writes", "writes a second: three managers on one disk, eight clients", 3, writes},
		{"writes-in-turns", "the same in turns of 0.1 s, precise enough to compare two builds: PEER=FILE", 9, writesInTurns},
		{"etcd", "writes a second of 1, 8, 64 and 256 clients, beside etcd's", 3, etcd},
		{"large-lists", "GET /tasks with 10,000 tasks, service ls with 1,000 services", 5, largeLists},
		{"dashboard", "the web page: memory of a manager, the list of 1,000 services in Chromium, CPU for each open page", 5, dashboard},
		{"sessions", "a manager with 1,000 nodes and 10,000 tasks: memory, CPU at rest, 10,000 replicas to running", 1, sessions},
		{"sessions-lost", "the leader's power cut under 1,000 nodes until all have their sessions with the next", 1, sessionsLost},
		{"busy", "nodes seen Down, leaders changed and tasks replaced in a minute of load 40 and large images", 1, busy},
		{"rest", "CPU seconds of three managers with ten services in 40 s of rest", 3, rest},
		{"gateway-release", "the gateway's CPU time for a request that works and one that fails, beside 1.3.0", 9, gatewayRelease},
		{"request-search", "`skep requests` in a full store of a week, beside one of an hour", 21, requestSearch},
		{"sites", "the same with gateways, and a gateway's CPU time for a request, beside an earlier build: PEER=FILE", 5, sites},
		{"name", "a new service's name on another node", 7, name},
		{"builds", "five steps cold and cached, a context of 10,000 files", 5, builds},
		{"copies", "1 GB into a container and out of it, and exec", 11, copies},
		{"logs", "1 GB of logs written and read", 3, logs},
		{"pulls", "an image of 200 MB pulled and unpacked", 5, pulls},
		{"lists", "ps and image ls with 500 of each", 9, lists},
		{"stacks", "stack deploy of ten services until all run", 5, stacks},
		{"compose", "a project of 20 services beside docker compose up; bytes sent and memory for folders of 10 and 900 MB", 5, compose},
		{"writable", "a task with a writable folder of 50,000 files: its starts, and the idle node; PEER=FILE of skep 1.2", 3, writable},
		{"changes", "one changed file in a mounted folder of 5,000 files, of 50,000 and of 1 GB: time and bytes; PEER=no", 3, changes},
		{"update", "requests lost in a rolling update, a scale-down and a drain under load", 3, update},
		{"serving", "a service's creation until its first page, and an update until the next version's", 7, serving},
		{"restart", "the API's silence while the daemon restarts", 7, restart},
		{"data", "a volume of 1 GB: a move beside rsync, its downtime and memory, and backups beside plain restic", 3, data},
		{"data-large", "a move and a backup of 10 GB beside those of 1 GB: time and memory; MEGABYTES=1000 for less", 1, largeData},
		{"data-pass", "the CPU time of a standby's pass over a PostgreSQL of 1 GB on ext4, beside rsync's", 3, passOnExt4},
		{"data-pass-xfs", "the same on XFS with 10 GB, beside 1 GB", 3, passOnXFS},
		{"data-latency", "pgbench's median latency in five minutes with a standby and frequent backups, beside neither", 1, latencyWithPasses},
		{"data-unchanged", "the CPU time of two nodes with 20 unchanged volumes, beside an earlier build: PEER=FILE", 3, unchangedVolumes},
		{"deploy", "a changed line until three nodes serve it; an image of 100 MB to a second node beside a registry, and to ten", 5, deploy},
		{"deploy-ssh", "through ssh with 100 ms round trips: a changed line, and an unchanged deploy of 20 services", 3, deploySSH},
		{"deploy-ssh-site", "the same changed line for a service with a host name", 3, deploySiteSSH},
		{"linked-site", "a changed line in a site with 200 links, beside an earlier build: PEER=FILE", 21, linkedSite},
		{"host-names", "one more host name on a stack that has 500, until three nodes serve it", 5, hostNames},
		{"values", "through ssh: a changed value until it is live, beside a deploy from the folder", 5, changedValue},
		{"stack-copy", "a copy of a stack with a PostgreSQL of 1 GB until it answers, beside pg_dump | psql; FS=xfs for that disk", 3, stackCopy},
		{"promotion", "the promotion of a changed line, beside the deploy that has built it", 5, promotion},
		{"many-services", "stack deploy of 100 services beside one of ten: new, and with one changed service", 3, manyServices},
		{"generated", "a changed line in a project without a Dockerfile, beside a good Dockerfile: time and installs; PEER=no", 7, generatedDockerfiles},
		{"recognition", "stack config in a repository of 100,000 files, beside one of 100; PEER=no", 21, recognition},
		{"good-deploys", "how many of 200 good deploys are undone on a loaded machine; DEPLOYS=40 for fewer, SPINNERS=N", 1, goodDeploys},
		{"push", "a push until the new page is served, beside stack deploy; the containers that 50 idle followed stacks start", 7, push},
		{"age", "a job, a deploy and the daemon's memory after 1,000 deploys, beside a host with 15; DEPLOYS=200 for fewer", 9, age},
		{"ipvs", "virtual addresses and published ports, with one service and with many; needs IPVS: make test-vm PART=ipvs", 3, ipvs},
		{"update-ipvs", "requests lost while a service changes, beside Docker; likewise", 3, updateIPVS},
	}
}

func main() {
	if len(os.Args) == 2 && os.Args[1] == "list" {
		list()
		return
	}
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

func list() {
	fmt.Println("Measurements; run one with: make bench NAME=" + measurements()[0].name)
	for _, m := range measurements() {
		fmt.Printf("  %-17s %s\n", m.name, m.about)
	}
}

// run runs the measurement that args name, or those of the table.
func run(args []string) error {
	if len(args) == 1 && args[0] == serveGatewayCommand {
		return serveGateway()
	}
	ctx, cancel := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer cancel()
	unlock, err := onlyOne()
	if err != nil {
		return err
	}
	defer unlock()
	if len(args) == 0 {
		return table(ctx, os.Stdout)
	}
	for _, m := range measurements() {
		if m.name == args[0] {
			_, err := measure(ctx, m, os.Stdout)
			return err
		}
	}
	return fmt.Errorf("no measurement %q; `make bench NAME=list` lists them", args[0])
}

// measure runs a measurement and prints its figures. The result has them also after an error.
func measure(ctx context.Context, m measurement, out io.Writer) (*bench, error) {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Hour) // only ends a hang
	defer cancel()
	b, err := newBench(m)
	if err != nil {
		return nil, err
	}
	if err := b.clear(); err != nil { // what a killed run left
		return nil, err
	}
	start := time.Now()
	err = m.run(ctx, b)
	if errors.Is(ctx.Err(), context.Canceled) {
		err = errors.New("interrupted")
	}
	if err = errors.Join(err, b.clear()); err != nil {
		return b, err
	}
	return b, b.print(out, time.Since(start))
}

// onlyOne sees to it that no other bench runs: it would remove this one's hosts,
// and neither would measure anything.
func onlyOne() (unlock func(), err error) {
	f, err := os.OpenFile("/run/lock/skep-bench", os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, err
	}
	if err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		f.Close()
		return nil, errors.New("another bench is running")
	}
	return func() { f.Close() }, nil
}

// envInt reads a number from the environment.
func envInt(key string, otherwise int) (int, error) {
	n, err := strconv.Atoi(cmp.Or(os.Getenv(key), strconv.Itoa(otherwise)))
	if err != nil || n < 0 {
		return 0, fmt.Errorf("%s=%s: a number is needed", key, os.Getenv(key))
	}
	return n, nil
}
