package architecture

import (
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
)

const module = "github.com/skep-dev/skep/"

// basic lists the packages that every other one may import.
var basic = []string{"errs", "ident", "limit/keylock", "disk/faultfs", "specs/template", "telemetry/health",
	"pki/unlockkey", "telemetry/counters", "api/filebatch", "api/compose",
	"specs/labels", "specs/cronspec", "embedded", "specs/route", "testenv", "disk/socketfile", "sanitize", "limit/wakeup",
	"limit/poll", "client/english", "client/exitcode", "specs/days", "specs/dbpassword", "specs/references", "specs/shellargs",
	"statustext", "limit/workfactor"}

// aroundCluster lists the packages that come with cluster: a package that may import it may import these too.
var aroundCluster = []string{"skepapi", "nodeapi", "api/advice"}

var loops = []string{"manager/services/replicas", "manager/services/rollout", "manager/networks/allocate", "manager/networks/lease", "manager/services/schedule",
	"manager/gateways/entry",
	"manager/services/gc", "manager/networks/ipfailover", "manager/carotation", "manager/volumes/clustervolumes", "manager/services/cron",
	"manager/services/hooks", "manager/services/follow", "manager/services/autoscale", "manager/gateways/localca", "manager/alerts/conditions", "manager/volumes/moves",
	"manager/volumes/backup", "manager/volumes/standby", "manager/images", "manager/alerts/notify", "manager/alerts/timeline", "manager/nodes/reboot"}

type importRule struct {
	name string
	may  []string
	why  string
}

// packages says which other packages below internal each one may import, and why no more.
// A path stands for a package with those below it that have no rule of their own, "*" for all
// packages. Add a new package here first.
var packages = []importRule{
	{"errs", nil, "it only defines kinds of errors"},
	{"ident", nil, "it only makes ids"},
	{"sanitize", nil, "it only filters text"},
	{"limit/keylock", nil, "it orders work, whatever the work is"},
	{"disk/faultfs", nil, "it has helpers for files, whatever they contain"},
	{"disk/socketfile", nil, "it connects to sockets, whatever listens on them"},
	{"telemetry/health", nil, "it stores problems that other packages report"},
	{"ipam", nil, "it calls address plugins and stores no networks"},
	{"telemetry/counters", nil, "it counts what other packages report"},
	{"api/filebatch", nil, "it encodes what clients and builds send each other"},
	{"specs/template", nil, "it expands templates with the values that it is given"},
	{"limit/wakeup", nil, "it only makes timers"},
	{"limit/workfactor", nil, "it only has numbers"},
	{"limit/poll", nil, "it waits, whatever for"},
	{"client/english", nil, "it only forms phrases"},
	{"client/exitcode", nil, "it only names exit codes"},
	{"limit/gctune", nil, "it only sets limits of the garbage collector"},
	{"api/eventbus", []string{"api/filters"}, "it delivers events that other packages make"},
	{"specs/cronspec", nil, "it computes times, whatever happens at them"},
	{"specs/days", nil, "it only parses durations"},
	{"specs/dbpassword", nil, "it reads the spec of a container; nodes, plans and restores act on the result"},
	{"specs/labels", nil, "it has the names of labels, not the objects that have them"},
	{"specs/references", nil, "it rewrites the texts of a spec, wherever their values are stored"},
	{"specs/shellargs", nil, "it reads the words of a command, wherever it runs"},
	{"specs/route", nil, "it compiles labels, wherever they are stored; the gateway serves the routes"},
	{"gatewayapi/tunnel", nil, "it passes bytes on, whatever they mean"},
	{"gatewayapi/feed", []string{"gatewayapi/tunnel"}, "it defines what a gateway and its node exchange"},
	{"gatewayapi/visit", []string{"gatewayapi/feed"}, "nodes, gateways and the leader request sites with it, and it judges nothing"},
	{"gatewayapi/certstatus", nil, "it defines the files that gateways and managers both use"},
	{"git", []string{"cluster"}, "it talks to git servers, whatever becomes of the commits"},
	{"dns01", nil, "it calls DNS providers, whatever the records are for"},
	{"gateway", []string{"gatewayapi/feed", "gatewayapi/visit", "gatewayapi/certstatus", "dns01", "limit/inbound", "telemetry/promtext",
		"version"}, "it is a program of its own, which uses the socket of its node only"},
	{"gateway/program", []string{"cluster", "gateway", "gatewayapi/feed"}, "it only connects the parts of a gateway"},
	{"embedded", nil, "it holds the files that a build embeds"},
	{"api/compose", []string{"cluster"}, "it only defines the wanted state of a stack"},
	{"api/revision", []string{"api/rawapi", "cluster"}, "clients and the leader both read and describe revisions with it, so it knows neither"},
	{"api/specdiff", []string{"cluster"}, "it compares the specs that it is given"},
	{"api/plan", []string{"api/readiness", "api/revision", "api/specdiff", "cluster"},
		"it is a function of a revision and a state; stacks reads the state and carries the steps out"},
	{"api/stackcopy", []string{"api/readiness", "api/revision", "cluster", "confine"}, "it only rewrites the stacks that it is given"},
	{"api/restore", []string{"cluster"}, "managers and commands both choose backups with it, from lists that they have read"},
	{"api/readiness", []string{"cluster"}, "managers and commands both apply its rules, to objects that they have read"},
	{"api/filelist", []string{"cluster/imageref"}, "clients and nodes both describe shipped files with it"},
	{"api/logmerge", nil, "it merges lines by time; other packages read the logs"},
	{"api/fieldsupport", nil, "it only lists fields of the API"},
	{"telemetry/history", []string{"cluster"}, "it stores what other packages measure"},
	{"telemetry/requests", []string{"cluster", "disk/atomicfile"}, "it stores what the gateway reports"},
	{"telemetry/promtext", nil, "it encodes metrics that other packages collect"},
	{"telemetry/traffic", nil, "it adds up what other packages report"},
	{"cluster", nil, "all packages use its types, so it may import basic packages only"},
	{"skepapi", []string{"cluster"}, "it only defines what clients and daemons exchange"},
	{"nodeapi", []string{"cluster", "cluster/imageref"}, "it only defines what managers and nodes exchange"},
	{"api/advice", []string{"cluster"}, "it only forms sentences about the objects that it is given"},
	{"statustext", nil, "it only writes and reads texts"},
	{"cluster/imageref", []string{"cluster"}, "managers and nodes compare references alike, so it looks nothing up"},
	{"confine", []string{"cluster"}, "managers and nodes apply the same rules, so it looks nothing up"},
	{"version", nil, "it only has the version of the build"},
	{"licenses", nil, "it prints texts that the build collects"},
	{"pki/unlockkey", nil, "it encrypts what it is given; other packages store it"},
	{"disk/atomicfile", nil, "it writes files safely, whatever they contain"},
	{"disk/boltfile", nil, "it checks and copies databases, whatever they contain"},
	{"limit/inbound", nil, "it limits connections and messages, whatever they contain"},
	{"api/filters", nil, "it parses filters; the packages that list objects apply them"},
	{"node/runtime", nil, "the shim and the logger are programs of their own that must stay small"},
	{"manager/state/store", []string{"cluster"}, "it holds the objects; other packages decide how they change"},
	{"manager/services/slot", []string{"cluster", "confine"}, "it interprets specs and tasks, wherever they are stored"},
	{"manager/state/reconcile", []string{"cluster", "manager/state/store"}, "it drives the loops, whatever they do"},
	{"manager/services/replicas", []string{"cluster", "manager/state/store", "manager/services/slot", "manager/state/reconcile"},
		"a control loop is a plan over the store"},
	{"manager/services/rollout", []string{"cluster", "manager/state/store", "manager/services/slot", "manager/state/reconcile"},
		"a control loop is a plan over the store"},
	{"manager/networks/allocate", []string{"cluster", "manager/state/store", "manager/services/slot", "manager/state/reconcile"},
		"a control loop is a plan over the store"},
	{"manager/networks/lease", []string{"cluster", "ipam", "manager/state/store", "manager/state/reconcile"},
		"a control loop is a plan over the store; this one also calls address plugins"},
	{"manager/services/schedule", []string{"cluster", "manager/state/store", "manager/services/slot", "manager/state/reconcile"},
		"a control loop is a plan over the store"},
	{"manager/services/cron", []string{"cluster", "manager/state/store", "manager/services/slot", "manager/state/reconcile"},
		"a control loop is a plan over the store"},
	{"manager/services/hooks", []string{"cluster", "manager/state/store", "manager/services/slot", "manager/state/reconcile"},
		"a control loop is a plan over the store; this one reads logs by a function"},
	{"manager/services/autoscale", []string{"cluster", "manager/state/store", "manager/services/slot", "manager/state/reconcile", "telemetry/traffic"},
		"a control loop is a plan over the store; this one also gets what tasks use"},
	{"manager/services/follow", []string{"cluster", "manager/stacks/seal", "manager/state/store", "manager/services/slot", "manager/state/reconcile"},
		"a control loop is a plan over the store; this one asks registries by an interface"},
	{"manager/alerts/conditions", []string{"cluster", "gatewayapi/certstatus", "manager/state/store", "manager/services/slot", "manager/state/reconcile"},
		"it reads the store on every manager, and writes only to the board of its host"},
	{"manager/services/gc", []string{"cluster", "manager/state/store", "manager/services/slot", "manager/state/reconcile"},
		"a control loop is a plan over the store"},
	{"manager/networks/ipfailover", []string{"cluster", "manager/state/store", "manager/state/reconcile"},
		"a control loop is a plan over the store; this one asks hosts by an interface"},
	{"manager/carotation", []string{"cluster", "manager/state/store", "manager/state/reconcile"}, "a control loop is a plan over the store"},
	{"manager/gateways/entry", []string{"cluster", "manager/state/store", "manager/state/reconcile", "manager/gateways/provider", "dns01",
		"gatewayapi/certstatus"}, "a control loop is a plan over the store; this one calls DNS providers"},
	{"manager/gateways/provider", []string{"cluster", "manager/state/store", "gatewayapi/certstatus"}, "it describes jobs, whatever they are for"},
	{"manager/gateways/localca", []string{"cluster", "manager/state/store", "manager/state/reconcile", "gatewayapi/feed", "gatewayapi/certstatus"},
		"a control loop is a plan over the store; this one writes files that gateways read"},
	{"manager/volumes/clustervolumes", []string{"cluster", "manager/state/store", "manager/state/reconcile"},
		"a control loop is a plan over the store; this one calls CSI plugins by an interface"},
	{"manager/volumes/moves", []string{"cluster", "manager/state/store", "manager/services/slot", "manager/state/reconcile", "volumedata/datacall",
		"manager/stacks/seal"},
		"a control loop is a plan over the store; this one has nodes copy volumes"},
	{"manager/volumes/backup", []string{"cluster", "manager/state/store", "manager/services/slot", "manager/state/reconcile", "volumedata/datacall",
		"volumedata/restic"}, "a control loop is a plan over the store; this one runs restic"},
	{"manager/volumes/standby", []string{"cluster", "manager/state/store", "manager/services/slot", "manager/state/reconcile", "volumedata/datacall"},
		"a control loop is a plan over the store; this one has nodes copy volumes"},
	{"manager/volumes", []string{"api/restore", "manager/state/calls", "cluster", "confine", "manager/state/store", "manager/services/slot",
		"manager/state/reconcile", "manager/volumes/moves", "manager/volumes/backup", "manager/volumes/standby", "manager/services/schedule",
		"volumedata/datacall", "volumedata/restic"},
		"it writes requests for moves and backups, which the loops carry out"},
	{"manager/images", []string{"api/revision", "cluster", "cluster/imageref", "manager/state/store", "manager/state/reconcile"},
		"a control loop is a plan over the store; this one asks nodes which images they have"},
	{"manager/alerts/problems", []string{"api/revision", "cluster", "manager/state/store", "manager/services/slot"}, "it only lists what is wrong"},
	{"manager/alerts/notify", []string{"manager/alerts/problems", "manager/services/slot", "api/revision",
		"manager/alerts/send", "cluster", "manager/state/store", "manager/state/reconcile"},
		"a control loop is a plan over the store; this one reads conditions and sends messages"},
	{"manager/alerts/timeline", []string{"api/revision", "manager/alerts/problems", "cluster", "manager/state/store", "manager/state/reconcile"},
		"a control loop is a plan over the store; this one reads conditions"},
	{"manager/alerts/send", []string{"cluster"}, "it delivers one message, whatever it says"},
	{"manager/alerts", []string{"manager/alerts/problems", "manager/alerts/notify", "manager/alerts/send", "manager/alerts/timeline",
		"manager/state/calls", "cluster", "manager/state/store"},
		"it writes receivers and mutes, and alert sends the messages"},
	{"manager/stacks/seal", []string{"cluster", "confine", "cluster/imageref", "manager/state/store", "manager/services/slot"},
		"its rules are a function of the state"},
	{"manager/stacks", []string{"api/plan", "api/readiness", "api/revision", "cluster", "confine", "manager/control",
		"manager/gateways", "manager/state/calls", "manager/state/store", "manager/state/reconcile",
		"manager/services/slot", "manager/stacks/seal", "manager/stacks/revisions", "manager/stacks/copies"},
		"it keeps the values, settings and seals of stacks; revisions deploys them"},
	{"manager/stacks/revisions", []string{"api/plan", "api/readiness", "api/revision", "cluster", "confine",
		"manager/control", "manager/gateways", "manager/volumes", "manager/state/calls", "manager/state/store",
		"manager/state/reconcile", "manager/services/slot", "manager/services/rollout"},
		"it knows records and copies by its interfaces; control writes the services, and gateways checks their sites"},
	{"manager/stacks/copies", []string{"api/plan", "api/readiness", "api/revision", "api/stackcopy", "cluster",
		"confine", "manager/volumes", "manager/state/calls", "manager/state/store", "manager/state/reconcile",
		"manager/services/slot", "manager/services/schedule", "manager/stacks/seal", "manager/stacks/revisions"},
		"it plans copies and promotions, which revisions carries out"},
	{"manager/stacks/gitdeploy", []string{"api/revision", "git", "cluster", "manager/stacks", "manager/stacks/seal", "manager/state/calls", "manager/state/store",
		"manager/state/reconcile", "manager/stacks/revisions"},
		"it decides which commit is deployed; a job does that through the API"},
	{"manager/nodes/reboot", []string{"cluster", "manager/state/store", "manager/services/slot", "manager/state/reconcile"},
		"a control loop is a plan over the store; this one reads the problems by a function"},
	{"manager/nodes", []string{"manager/state/calls", "cluster", "manager/state/store", "manager/services/slot", "manager/services/schedule",
		"manager/nodes/reboot"}, "it queues reboots, and asks the scheduler where tasks could go"},
	{"manager/plugins", []string{"manager/state/calls", "cluster", "manager/state/store"},
		"it writes which plugins all nodes have, and the nodes install them"},
	{"volumedata/datacall", []string{"cluster"}, "managers and nodes both speak it, and it does not do the work"},
	{"volumedata/restic", []string{"cluster"}, "managers and nodes both run the program, and it decides nothing"},
	{"node/volume/dataserver", []string{"cluster", "confine", "volumedata/datacall", "volumedata/restic", "node/engine",
		"node/image", "cluster/imageref", "node/volume", "node/volume/mirror", "disk/atomicfile"}, "it does the steps that managers ask for"},
	{"node/volume/mirror", []string{"cluster", "volumedata/datacall", "node/volume", "disk/atomicfile"},
		"it stores standbys, whoever sends them"},
	{"manager/state/leader", nil, "it starts and stops loops, whatever they do"},
	{"manager/state/raftlog", []string{"manager/state/store", "disk/atomicfile", "disk/boltfile"},
		"it replicates entries and does not interpret them"},
	{"pki", []string{"disk/atomicfile"}, "it issues and checks certificates; other packages decide who may join"},
	{"swarm/gossip", []string{"limit/inbound"}, "it detects failures and carries no other state"},
	{"swarm/peerapi", []string{"limit/inbound"}, "the daemon gives it its routes"},
	{"manager/state/calls", []string{"manager/state/store", "manager/state/raftlog", "cluster"}, "it decides which manager answers a call, whatever the call does"},
	{"manager/state/migrations", []string{"specs/references", "api/plan", "api/revision", "cluster", "gatewayapi/certstatus", "manager/state/store",
		"manager/state/reconcile", "manager/volumes/backup"}, "it converts the stored state with pure functions"},
	{"manager/grants", []string{"manager/state/calls", "cluster", "manager/state/store", "pki"},
		"it stores rights and the audit log; access enforces the rights"},
	{"manager/gateways", []string{"manager/gateways/provider", "manager/state/calls", "cluster", "gatewayapi/feed", "gatewayapi/certstatus", "dns01",
		"gatewayapi/visit", "manager/grants", "manager/state/store", "manager/state/reconcile", "manager/services/slot"},
		"it reports on the gateway, stores its files and checks sites; control checks the services"},
	{"manager/control", []string{"confine", "manager/state/calls", "manager/gateways", "cluster", "api/filters",
		"manager/state/store", "manager/services/slot", "manager/state/raftlog", "pki", "manager/stacks/seal", "cluster/imageref"},
		"it handles what users ask for, not where tasks run nor how managers communicate"},
	{"manager/assign", []string{"cluster", "manager/state/store", "manager/services/slot", "gatewayapi/feed"},
		"it computes from the state what a node needs; dispatch has the sessions"},
	{"swarm/clusterport", []string{"limit/inbound", "pki"}, "it limits calls and does not interpret them"},
	{"swarm/dispatch", []string{"telemetry/traffic", "manager/assign", "swarm/clusterport", "cluster", "telemetry/history",
		"limit/inbound", "manager/state/store", "pki", "gatewayapi/feed", "manager/services/slot"},
		"it connects managers and nodes; other packages handle the calls"},
	{"swarm/membership", append([]string{"telemetry/traffic", "cluster", "telemetry/history", "swarm/clusterport",
		"limit/inbound", "manager/state/store", "manager/state/raftlog", "pki", "swarm/gossip", "manager/control",
		"manager/gateways", "manager/grants", "manager/volumes", "manager/alerts", "manager/alerts/problems", "manager/alerts/send", "manager/plugins",
		"manager/stacks", "manager/stacks/seal", "manager/stacks/gitdeploy", "manager/nodes", "git",
		"manager/stacks/revisions", "manager/stacks/copies",
		"volumedata/restic", "swarm/dispatch", "manager/state/leader", "disk/atomicfile", "manager/state/migrations"}, loops...),
		"it connects the parts of a swarm; the work of a node is given to it as an Agent"},
	{"node/hostinfo", []string{"node/plugin/pluginclient"}, "it reports what a host supports"},
	{"node/plugin/pluginclient", nil, "it calls plugins, whatever they do"},
	{"node/plugin/plugintest", nil, "it has plugins for tests"},
	{"node/image", []string{"cluster", "api/filters", "cluster/imageref", "limit/inbound", "api/filelist"},
		"it stores the images of one host, and asks the leader through a function"},
	{"node/build", []string{"disk/boltfile", "cluster", "limit/inbound", "node/image", "node/network", "node/engine", "node/hostinfo"},
		"it makes images and does not run containers of users"},
	{"node/checkout", []string{"cluster"}, "it keeps the files in one volume, and knows containers only by their ids"},
	{"node/volume", []string{"disk/atomicfile", "node/checkout", "cluster", "node/engine", "api/filters", "node/hostinfo", "node/plugin/pluginclient"},
		"it stores the volumes of one host; of engine it uses the views"},
	{"node/network", []string{"cluster", "disk/atomicfile", "ipam", "node/hostinfo", "node/plugin/pluginclient"},
		"it sets up the networks that it is told to"},
	{"node/volume/csi", []string{"cluster", "disk/atomicfile", "node/engine", "node/hostinfo", "node/plugin/pluginclient"},
		"it calls plugins as it is told to; of engine it uses the pins"},
	{"node/plugin", []string{"disk/atomicfile", "cluster", "node/engine", "node/hostinfo", "node/plugin/pluginclient", "node/image"},
		"it runs managed plugins, and other packages call them"},
	{"node/engine", []string{"node/checkout", "confine", "api/eventbus", "cluster", "telemetry/history", "telemetry/traffic",
		"disk/atomicfile", "disk/boltfile", "api/filters", "node/runtime", "node/image", "node/network", "node/hostinfo", "node/plugin/pluginclient"},
		"it runs containers and does not know the swarm"},
	{"node/sealed", []string{"cluster", "disk/atomicfile", "node/engine", "node/hostinfo"},
		"it keeps the seals and their cgroups, and others get them through functions"},
	{"node/agent", []string{"confine", "api/eventbus", "cluster", "cluster/imageref", "node/engine", "node/image"},
		"it gets tasks from a dispatch.Client and does not call managers itself"},
	{"node/uptime", []string{"cluster", "disk/atomicfile"}, "it keeps one file, and the daemon reports what that says"},
	{"node/pressure", []string{"cluster", "disk/atomicfile", "node/engine", "telemetry/history"}, "it reads counters, and sets conditions"},
	{"node/keptlog", nil, "it keeps files, and does not read them"},
	{"node/layerdb", []string{"cluster", "disk/atomicfile", "node/engine", "node/volume"}, "it finds databases, and the leader decides what becomes of them"},
	{"node/reclaim", []string{"node/build", "cluster", "node/engine", "node/image", "cluster/imageref", "node/keptlog", "node/volume"},
		"it clears the stores of one host, and asks the leader through a function"},
	{"node/feedserver", []string{"gatewayapi/tunnel", "cluster", "gatewayapi/feed", "gatewayapi/visit", "node/image", "telemetry/traffic", "telemetry/requests"},
		"it passes on what the agent gets, and calls the leader through a function"},
	{"node/image/whoami", []string{"cluster", "node/image", "node/runtime"}, "it only contains an image"},
	{"apiserver/servicelogs", []string{"cluster", "node/engine", "node/keptlog", "api/logmerge"},
		"it gets HTTP and the connections between nodes from daemon"},
	{"manager/state/swarmevents", []string{"api/eventbus", "cluster", "manager/state/store"}, "it makes events of changes in the state"},
	{"apiserver/networks", nil, "it lists the networks of host and swarm by interfaces"},
	{"apiserver/doctor", []string{"cluster", "manager/alerts/problems", "manager/control", "node/hostinfo"}, "it checks and changes nothing"},
	{"apiserver/access", []string{"confine", "manager/control", "api/filters", "disk/atomicfile", "cluster",
		"manager/grants", "api/eventbus", "limit/inbound", "pki", "manager/state/store"}, "it decides about requests that httpapi parses"},
	{"apiserver/httpapi", []string{"apiserver/access", "apiserver/doctor", "node/build", "api/eventbus", "cluster", "limit/inbound",
		"api/filters", "cluster/imageref", "node/engine", "node/image", "node/hostinfo", "node/plugin/pluginclient",
		"manager/control", "manager/volumes", "manager/grants", "apiserver/networks", "node/plugin", "apiserver/servicelogs",
		"api/filelist"},
		"it translates requests and answers; the membership in a swarm is behind an interface"},
	{"apiserver/metrics", []string{"cluster", "telemetry/promtext", "manager/state/store", "manager/control", "node/engine"},
		"it reads what other packages have"},
	{"api/rawapi", nil, "it sends requests and does not know the routes"},
	{"client/loglines", []string{"client/display", "api/rawapi"}, "it searches and splits logs, whatever shows them"},
	{"client/sshconn", nil, "it reaches hosts and daemons, whatever runs there"},
	{"client/reach", []string{"cluster", "client/sshconn", "gatewayapi/certstatus", "gatewayapi/feed", "gatewayapi/visit"},
		"it requests sites as a visitor, for whichever command"},
	{"client/hosts", []string{"cluster", "api/rawapi", "client/reach", "client/sshconn", "version"}, "it uses ssh and the Engine API only"},
	{"client/migrate", []string{"cluster", "client/hosts", "api/rawapi", "client/stack", "version"},
		"it uses ssh and the Engine APIs of Docker and skep only"},
	{"client/taskwait", []string{"api/readiness", "cluster"}, "it waits through the Engine API, for whichever command"},
	{"client/display", nil, "it only formats values"},
	{"client/gatewayclient", []string{"cluster", "client/display", "client/loglines", "api/rawapi"},
		"commands and the takeover share it, so it knows neither"},
	{"client/cli", []string{"api/revision", "client/taskwait", "api/restore", "cluster", "limit/gctune", "client/cli/dockerlib", "client/display", "client/gatewayclient",
		"client/hosts", "client/loglines", "client/migrate", "client/migrate/takeover", "client/migrate/traefik",
		"client/overview", "api/rawapi", "client/reach", "client/sshconn", "client/stack", "version"},
		"the command line uses the Engine API only, so that every client can do the same"},
	{"client/cli/dockerlib", []string{"client/taskwait", "client/display", "client/stack", "cluster"}, "it adapts docker/cli, and the groups of commands use it"},
	{"client/migrate/traefik", []string{"cluster"}, "it converts a configuration, and needs no swarm"},
	{"client/migrate/takeover", []string{"cluster", "client/display", "client/gatewayclient", "client/migrate/traefik",
		"client/stack"}, "it uses the Engine API only, and gets the flags from its command"},
	{"client/overview", []string{"api/readiness", "cluster", "client/stack"},
		"it interprets answers of the Engine API, which status, top and the dashboard request"},
	{"client/dashboard", []string{"api/revision", "api/logmerge", "cluster", "client/overview", "api/rawapi", "client/loglines", "client/stack",
		"api/plan", "api/specdiff", "client/gatewayclient", "client/taskwait"},
		"it uses the Engine API only, so that the same page comes from a laptop and from a manager"},
	{"client/stack", []string{"api/plan", "api/revision", "api/specdiff", "api/readiness", "cluster/imageref", "confine", "cluster", "client/loglines",
		"client/taskwait", "api/logmerge", "api/rawapi", "client/display", "client/reach", "api/filelist", "api/stackcopy"},
		"it uses the Engine API only and stores its data in the swarm"},
	{"client/stackjob", []string{"cluster", "git", "client/stack"}, "it has a repository and the Engine API only"},
	{"client/registry", []string{"client/display", "cluster", "api/rawapi"}, "it uses the Engine API only; managers tell the nodes of the registry"},
	{"client/top", []string{"cluster", "client/overview"}, "it uses the Engine API and the command line only"},
	{"daemon/install", []string{"disk/atomicfile"}, "it installs the program and uses the daemon through its API"},
	{"machine", []string{"cluster"}, "it starts the daemon as a program"},
	{"daemon", []string{"*"}, "it connects the parts of the daemon"},
	{"commandtree", []string{"client/cli", "daemon", "client/dashboard", "daemon/install", "licenses", "machine", "client/registry",
		"client/stack", "client/top"},
		"it connects the parts of the command line"},
	{"testenv", nil, "it only skips tests"},
	{"sim", []string{"*"}, "it is for tests"},
}

// indirect lists packages that must not reach others, not even through packages between them.
// "node/" is every package in that folder.
var indirect = []struct {
	from   []string
	banned []string
	why    string
}{
	{loops, loops, "loops share the store only, so that each can be planned, tested and restarted alone"},
	{loops, []string{"manager/state/raftlog", "manager/state/leader", "manager/state/calls", "manager/control", "manager/gateways",
		"manager/grants", "manager/volumes", "manager/alerts", "manager/plugins", "swarm/"}, "a loop is a plan over the store"},
	{[]string{"node/"}, []string{"manager/", "swarm/", "apiserver/", "client/"},
		"a node acts on what it is told and never reads the replicated state"},
	{[]string{"manager/", "swarm/"}, []string{"node/", "apiserver/", "client/"}, "a manager must work without an engine"},
	{[]string{"apiserver/httpapi"}, []string{"swarm/membership", "swarm/dispatch", "swarm/gossip", "node/agent", "manager/state/leader"},
		"the API uses interfaces, so that it also serves a daemon without a swarm"},
}

// libraries lists modules of others that only some packages may import, by the beginnings of
// their paths.
var libraries = []struct {
	imports, may []string
	why          string
}{
	{[]string{"github.com/vishvananda/netlink", "github.com/vishvananda/netns", "github.com/mdlayher/netlink"},
		[]string{"internal/node/network/", "internal/machine/"}, "only these packages change the host's interfaces, and they clean up after themselves"},
	{[]string{"github.com/google/nftables"},
		[]string{"internal/node/network/nft/", "internal/node/network/hostfw/", "internal/machine/"},
		"nft writes skep's firewall rules; hostfw handles the tables of other programs"},
	{[]string{"golang.zx2c4.com/wireguard"}, []string{"internal/node/network/underlay/"}, "only underlay decides how hosts reach each other"},
	{[]string{"github.com/cilium/ebpf"}, []string{"internal/node/network/egress/"}, "egress works without eBPF where the kernel lacks it"},
	{[]string{"github.com/containerd/containerd/"},
		[]string{"internal/node/engine/", "internal/node/image/", "internal/node/build/", "internal/node/runtime/", "internal/node/hostinfo/"},
		"other packages use engine and image"},
	{[]string{"github.com/containerd/continuity/", "github.com/moby/go-archive", "github.com/containerd/containerd/v2/pkg/archive"},
		[]string{"internal/node/engine/rootfs/", "internal/node/image/", "internal/node/build/"},
		"they follow paths, which a running container can redirect to files of the host: use a rootfs.View"},
	{[]string{"github.com/docker/cli/cli-plugins/"}, []string{"internal/client/cli/dockerlib/"},
		"only dockerlib depends on how docker/cli is built"},
	{[]string{"github.com/compose-spec/"}, []string{"internal/client/stack/compose/"},
		"only compose translates Compose files to services"},
	{[]string{"github.com/coreos/go-oidc/", "golang.org/x/oauth2"}, []string{"internal/apiserver/access/openid/"}, "only openid calls OpenID providers"},
	{[]string{"github.com/mholt/acmez"}, []string{"internal/gateway/certs/"}, "only certs calls certificate authorities"},
	{[]string{"github.com/quic-go/"}, []string{"internal/gateway/proxy/"}, "the daemon and the command line stay without it"},
	{[]string{"github.com/container-storage-interface/"}, []string{"internal/node/volume/csi/"}, "only csi calls CSI plugins"},
	{[]string{"github.com/hashicorp/raft"}, []string{"internal/manager/state/raftlog/"}, "other packages propose changes without knowing the log"},
}

// pure lists what plans and the store must not import, and why.
var pure = map[string]string{
	"math/rand":    "randomness would make managers disagree",
	"math/rand/v2": "randomness would make managers disagree",
	"crypto/rand":  "randomness would make managers disagree",
	"os":           "plans and the store do no I/O",
	"net":          "plans and the store do no I/O",
	"net/http":     "plans and the store do no I/O",
}

// imports returns what the files of each package below internal import, without tests, by the
// path of the package in the module.
func imports(t *testing.T, keep func(file string) bool) map[string][]string {
	t.Helper()
	all := map[string][]string{}
	err := filepath.WalkDir("internal", func(p string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() || !strings.HasSuffix(p, ".go") || strings.HasSuffix(p, "_test.go") || !keep(p) {
			return err
		}
		f, err := parser.ParseFile(token.NewFileSet(), p, nil, parser.ImportsOnly)
		if err != nil {
			return err
		}
		pkg := path.Dir(filepath.ToSlash(p))
		all[pkg] = append(all[pkg], []string{}...)
		for _, i := range f.Imports {
			name, err := strconv.Unquote(i.Path.Value)
			if err != nil {
				return err
			}
			all[pkg] = append(all[pkg], strings.TrimPrefix(name, module))
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return all
}

// nameOf returns the path by which the lists have a package: that of the nearest rule at or above it, or else its
// own. It returns "" for packages outside of internal.
func nameOf(pkg string) string {
	name, ok := strings.CutPrefix(pkg, "internal/")
	if !ok {
		return ""
	}
	for dir := name; dir != "."; dir = path.Dir(dir) {
		if slices.ContainsFunc(packages, func(r importRule) bool { return r.name == dir }) {
			return dir
		}
	}
	return name
}

// among reports whether a list has a package or its top folder.
func among(list []string, pkg string) bool {
	return slices.Contains(list, nameOf(pkg)) || slices.Contains(list, folderOf(pkg)+"/")
}

// folderOf returns the folder directly below internal that has a package.
func folderOf(pkg string) string {
	folder, _, _ := strings.Cut(nameOf(pkg), "/")
	return folder
}

func TestIndirectImports(t *testing.T) {
	t.Chdir(root)
	all := imports(t, func(string) bool { return true })
	if len(all) < 5 {
		t.Fatalf("found only %d packages: the walk is broken", len(all))
	}
	// visit calls found for each package that can be reached, with one chain of imports.
	var visit func(from, pkg string, chain []string, seen map[string]bool, found func([]string))
	visit = func(from, pkg string, chain []string, seen map[string]bool, found func([]string)) {
		for _, i := range all[pkg] {
			if nameOf(i) == "" || seen[i] {
				continue
			}
			seen[i] = true
			next := append(slices.Clone(chain), i)
			if nameOf(i) != from {
				found(next)
			}
			visit(from, i, next, seen, found)
		}
	}
	for pkg := range all {
		visit(nameOf(pkg), pkg, []string{pkg}, map[string]bool{}, func(chain []string) {
			to := chain[len(chain)-1]
			for _, r := range indirect {
				if among(r.from, pkg) && among(r.banned, to) {
					t.Errorf("%s must not reach %s: %s (%s)", pkg, to, r.why, strings.Join(chain, " → "))
				}
			}
		})
	}
}

func TestImports(t *testing.T) {
	t.Chdir(root)
	all := imports(t, func(string) bool { return true })
	seen := map[string]bool{}
	for pkg, is := range all {
		from := nameOf(pkg)
		seen[from] = true
		at := slices.IndexFunc(packages, func(r importRule) bool { return r.name == from })
		if at < 0 {
			t.Errorf("%s is not in the list of packages in imports_test.go: add it with what it may import", pkg)
			continue
		}
		for _, i := range is {
			to, may := nameOf(i), slices.Concat(basic, packages[at].may)
			if slices.Contains(may, "cluster") {
				may = append(may, aroundCluster...)
			}
			if to != "" && to != from && !slices.Contains(may, to) && !slices.Contains(may, "*") {
				t.Errorf("%s must not import %s: %s. The list is in imports_test.go", pkg, i, packages[at].why)
			}
			assembles := from == "commandtree" || from == "sim" || from == to
			if strings.HasPrefix(i, "cmd/") || to == "sim" && from != "sim" || (to == "daemon" || to == "client/cli") && !assembles {
				t.Errorf("%s imports %s, which only programs and tests may import", pkg, i)
			}
		}
	}
	for _, r := range packages {
		if !seen[r.name] {
			t.Errorf("the list of packages has %s, which does not exist", r.name)
		}
	}
}

func TestLibraries(t *testing.T) {
	t.Chdir(root)
	begins := func(name string, with []string) bool {
		return slices.ContainsFunc(with, func(w string) bool { return strings.HasPrefix(name, w) })
	}
	for pkg, is := range imports(t, func(string) bool { return true }) {
		for _, i := range is {
			for _, o := range libraries {
				if begins(i, o.imports) && !begins(pkg+"/", o.may) && path.Base(i) != "version" {
					t.Errorf("%s must not import %s: %s", pkg, i, o.why)
				}
			}
		}
	}
}

func TestClusterImportsOnlyTheAPITypes(t *testing.T) {
	t.Chdir(root)
	for _, i := range imports(t, func(string) bool { return true })["internal/cluster"] {
		std := !strings.Contains(strings.SplitN(i, "/", 2)[0], ".")
		if !std && !strings.HasPrefix(i, "github.com/moby/moby/api/types/") && !slices.Contains(basic, nameOf(i)) {
			t.Errorf("cluster imports %s: it may import the standard library, the types of the Engine API and basic packages only", i)
		}
	}
}

func TestPlansAndStoreArePure(t *testing.T) {
	t.Chdir(root)
	for pkg, is := range imports(t, func(f string) bool {
		return path.Base(f) == "plan.go" || strings.HasPrefix(filepath.ToSlash(f), "internal/manager/state/store/")
	}) {
		for _, i := range is {
			if why, bad := pure[i]; bad {
				t.Errorf("%s imports %s: %s", pkg, i, why)
			}
		}
	}
	for _, f := range pureFiles(t) {
		src, err := os.ReadFile(f)
		if err != nil {
			t.Fatal(err)
		}
		for _, call := range []string{"time.Now(", "time.Since(", "time.Until(", "time.After(", "time.Sleep("} {
			if strings.Contains(string(src), call) {
				t.Errorf("%s calls %s): time comes in as an argument or in the log entry", f, call)
			}
		}
	}
}

func pureFiles(t *testing.T) (files []string) {
	t.Helper()
	err := filepath.WalkDir("internal", func(p string, d fs.DirEntry, err error) error {
		if err == nil && !strings.HasSuffix(p, "_test.go") && strings.HasSuffix(p, ".go") &&
			(filepath.Base(p) == "plan.go" || strings.HasPrefix(p, "internal/manager/state/store/")) {
			files = append(files, p)
		}
		return err
	})
	if err != nil || len(files) == 0 {
		t.Fatalf("no plan and no store found: %v", err)
	}
	return files
}
