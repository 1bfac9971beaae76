package main

// line is a line of the table in docs/reference/benchmarks.md.
type line struct {
	text    string
	name    string   // the measurement; empty: text is the title of the lines that follow
	figures []string // of the measurement
	beside  string   // what they are compared with, if not with the peer's
	other   string   // the measurement's figure of it
	// headline puts the line into the README too.
	headline bool
}

var lines = []line{
	{text: "Containers"},
	{text: "`run -d`", name: "container-start", figures: []string{"run-d-bridge"}, headline: true},
	{text: "CPU time of `run -d`", name: "container-start", figures: []string{"run-d-bridge-cpu"}},
	{text: "Create and start through the API", name: "container-start", figures: []string{"create-start-bridge"}},
	{text: "The same without a network", name: "container-start", figures: []string{"beside-runc-alone"}},
	{text: "`exec`", name: "copies", figures: []string{"exec"}},
	{text: "`cp` of 1 GB into a container, and out of it", name: "copies", figures: []string{"cp-1GB-in", "cp-1GB-out"}},
	{text: "1 GB of logs written, and read", name: "logs", figures: []string{"log-1GB-written", "logs-1GB"}},
	{text: "Image of 200 MB pulled", name: "pulls", figures: []string{"pull-200MB"}},
	{text: "`ps` with 500 containers, `image ls` with 500 images", name: "lists", figures: []string{"ps-500", "image-ls-500"}},
	{text: "Build of five steps, and again from the cache", name: "builds", figures: []string{"build-cold", "build-cached"}},
	{text: "Build with 10,000 new files, and again", name: "builds", figures: []string{"build-10k-files", "build-10k-files-again"}},
	{text: "CPU time of the commands `version`, `ps` and `run -d`", name: "commands", figures: []string{"version", "ps", "run-d"}},
	{text: "The API does not answer while the daemon restarts", name: "restart", figures: []string{"restart-silent"}},

	{text: "Services"},
	{text: "1 replica running", name: "replicas", figures: []string{"replicas-1"}},
	{text: "100 replicas running", name: "replicas", figures: []string{"replicas-100"}, headline: true},
	{text: "CPU time until 100 replicas run", name: "replicas", figures: []string{"replicas-100-cpu"}},
	{text: "First page of a new service, and of its next version", name: "serving", figures: []string{"serving-first-page", "serving-next-version"}},
	{text: "Name of a new service known on another node", name: "name", figures: []string{"name-after-create"}},
	{text: "`GET /tasks` with 10,000 tasks", name: "large-lists", figures: []string{"tasks-10k"}},
	{text: "`service ls` with 1,000 services", name: "large-lists", figures: []string{"service-ls-1k"}},

	{text: "Failures"},
	{text: "Host lost: its tasks run elsewhere", name: "host-lost", figures: []string{"host-lost-tasks-elsewhere"}, headline: true},
	{text: "Host lost: the slowest request through the gateway, beyond the time until its node is Down", name: "gateway-host-lost",
		figures: []string{"gateway-host-lost-beyond-down"}},
	{text: "Leader lost: the next write succeeds", name: "leader-lost", figures: []string{"leader-lost-writes-again"}, headline: true},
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
	{
		text: "The same with ten times the tasks and nodes", name: "scale", figures: []string{"scale-10000-run-cpu"},
		beside: "100,000 tasks", other: "scale-1000-run-cpu",
	},

	{text: "Without a registry"},
	{text: "A changed line until three nodes serve it", name: "deploy", figures: []string{"deploy-changed-line"}},
	{text: "A push until the new page is served", name: "push", figures: []string{"push-to-page"}},
	{text: "50 followed stacks start in two polls", name: "push", figures: []string{"push-idle-containers"}},
	{text: "An image of 100 MB runs on a second node", name: "deploy", figures: []string{"deploy-second-node"}},
	{text: "The first of ten nodes sends it", name: "deploy", figures: []string{"deploy-first-holder-sends"}},

	{text: "Through ssh, with round trips of 100 ms"},
	{text: "A changed line until `stack deploy` returns", name: "deploy-ssh", figures: []string{"deploy-ssh-changed-line"}},
	{text: "The same for a service with a host name", name: "deploy-ssh-site", figures: []string{"deploy-ssh-changed-site"}},
	{text: "A changed value until it is live", name: "values", figures: []string{"value-live"}},
	{text: "An unchanged deploy of 20 services", name: "deploy-ssh", figures: []string{"deploy-ssh-unchanged", "deploy-ssh-round-trips"}},

	{text: "Compose projects"},
	{text: "20 services are up, and the command has ended", name: "compose", figures: []string{"compose-up", "compose-command"}},
	{text: "A deploy of 100 new services, and one that changes one of them", name: "many-services",
		figures: []string{"many-services-new", "many-services-changed"}},
	{text: "A stack with 500 host names serves one more, and the tasks that this replaces", name: "host-names",
		figures: []string{"host-name-served", "host-name-new-tasks"}},
	{text: "All requests of an unchanged deploy with a folder of 900 MB", name: "compose", figures: []string{"compose-sent-unchanged-900MB"},
		beside: "with 10 MB:", other: "compose-sent-unchanged-10MB"},
	{text: "Peak memory of the client that uploads this folder", name: "compose", figures: []string{"compose-memory-client-900MB"},
		beside: "with 10 MB:", other: "compose-memory-client-10MB"},
	{text: "Peak memory of the daemon", name: "compose", figures: []string{"compose-memory-daemon-900MB"},
		beside: "with 10 MB:", other: "compose-memory-daemon-10MB"},

	{text: "A volume of 1 GB"},
	{text: "Moved to another worker, until its service runs there", name: "data", figures: []string{"data-move"}},
	{text: "The service is away in a move while 1 % of the files change", name: "data", figures: []string{"data-away"}},
	{
		text: "Peak memory in a move: leader, source, destination", name: "data",
		figures: []string{"data-memory-leader", "data-memory-source", "data-memory-destination"},
	},
	{text: "First backup", name: "data", figures: []string{"data-backup-first"}},
	{text: "Next backup, after 1 % of the files have changed", name: "data", figures: []string{"data-backup-incremental"}},

	{text: "A volume of 10 GB"},
	{text: "A move, and the first backup", name: "data-large", figures: []string{"large-move", "large-backup"}},
	{text: "Peak memory of a daemon in each", name: "data-large", figures: []string{"large-move-memory", "large-backup-memory"}},

	{text: "Dashboard"},
	{text: "First page of 100 stacks with 1,000 services and 10,000 tasks loaded in Chromium", name: "dashboard", figures: []string{"dashboard-list"}},
	{text: "CPU time of the manager for each browser with this page", name: "dashboard", figures: []string{"dashboard-cpu-a-browser"}},
	{text: "Memory that an idle manager keeps after a visit", name: "dashboard", figures: []string{"dashboard-memory"}},

	{text: "At rest"},
	{text: "Memory of an idle daemon without a swarm", name: "memory", figures: []string{"memory-idle-daemon"}},
	{text: "Memory of an idle manager", name: "memory", figures: []string{"memory-idle-manager"}, headline: true},
	{text: "Memory of each task, with its shim", name: "memory", figures: []string{"memory-a-task"}},
	{text: "Memory of a node with a service, gateway, dashboard, alerts and backups", name: "installation", figures: []string{"installation-memory"}},
	{text: "CPU time of that node", name: "installation", figures: []string{"installation-cpu"}},

	{text: "Networks, one TCP stream between two hosts"},
	{text: "Host to host", name: "throughput", figures: []string{"throughput-hosts-1"}},
	{text: "Overlay", name: "throughput", figures: []string{"throughput-overlay-1"}, beside: "plain VXLAN", other: "throughput-plain-vxlan-1"},
	{text: "Virtual address of a service", name: "throughput", figures: []string{"throughput-virtual-address-1"}},
	{text: "Published port, task on the same node", name: "throughput", figures: []string{"throughput-published-1"}},
	{text: "Published port, task on another node", name: "throughput", figures: []string{"throughput-published-elsewhere-1"},
		beside: "HAProxy", other: "throughput-haproxy-1"},
	{text: "Encrypted overlay, without IPsec and WireGuard in the kernel", name: "throughput",
		figures: []string{"throughput-encrypted-1"}, beside: "WireGuard in Go", other: "throughput-wireguard-1"},

	{text: "Gateway, on one core"},
	{text: "Requests per second, kept connections", name: "gateway", figures: []string{"gateway-kept-requests"},
		beside: "Traefik", other: "gateway-kept-requests-traefik"},
	{text: "CPU time of a request, kept connections", name: "gateway", figures: []string{"gateway-kept-cpu"},
		beside: "Traefik", other: "gateway-kept-cpu-traefik"},
	{text: "The same", name: "gateway", figures: []string{"gateway-kept-cpu"}, beside: "HAProxy", other: "gateway-kept-cpu-haproxy"},
	{text: "The same", name: "gateway", figures: []string{"gateway-kept-cpu"}, beside: "nginx", other: "gateway-kept-cpu-nginx"},
	{text: "CPU time of a request, kept connections with TLS", name: "gateway", figures: []string{"gateway-tls-kept-cpu"},
		beside: "Traefik", other: "gateway-tls-kept-cpu-traefik"},
	{text: "The same", name: "gateway", figures: []string{"gateway-tls-kept-cpu"}, beside: "HAProxy", other: "gateway-tls-kept-cpu-haproxy"},
	{text: "CPU time of a request with its own TLS connection", name: "gateway", figures: []string{"gateway-tls-short-cpu"},
		beside: "Traefik", other: "gateway-tls-short-cpu-traefik"},
	{text: "The same", name: "gateway", figures: []string{"gateway-tls-short-cpu"}, beside: "HAProxy", other: "gateway-tls-short-cpu-haproxy"},
}

// runsInTable are the runs of each measurement for the table. All together take about an hour.
var runsInTable = map[string]int{
	"container-start": 11, "pulls": 3, "lists": 5, "builds": 3, "commands": 10, "restart": 5, "replicas": 3, "rest": 3,
	"serving": 5, "name": 5, "large-lists": 5, "writes": 3, "etcd": 2, "throughput": 3, "dashboard": 3, "gateway": 3, "data": 3,
	"installation": 3, "copies": 5, "deploy": 5, "deploy-ssh": 3, "deploy-ssh-site": 3, "compose": 5, "push": 7, "host-names": 5,
	"values": 5, "many-services": 3, // and one of the others
}
