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

// layers are the folders of internal that hold packages of one layer or kind. The packages beside
// them are used by several layers, or put the program together.
var layers = []string{"front", "manager", "swarm", "node", "api", "specs", "volumedata", "disk", "limit", "telemetry"}

// basic lists the packages that every other one may import.
var basic = []string{"errs", "ident", "keylock", "faultfs", "template", "health", "unlockkey", "counters", "filebatch",
	"labels", "cronspec", "embedded", "route", "testenv", "socketfile", "sanitize", "wakeup"}

var loops = []string{"services", "rollout", "allocate", "lease", "schedule", "gc", "ipfailover", "carotation", "volumes", "cron",
	"hooks", "follow", "autoscale", "localca", "conditions", "placement", "backup", "images", "alert"}

type importRule struct {
	name string
	may  []string
	why  string
}

// packages says which other packages below internal each one may import, and why no more.
// A name stands for a package with those below it, "*" for all packages. Add a new package
// here first.
var packages = []importRule{
	{"errs", nil, "it only defines kinds of errors"},
	{"ident", nil, "it only makes ids"},
	{"sanitize", nil, "it only filters text"},
	{"keylock", nil, "it orders work, whatever the work is"},
	{"faultfs", nil, "it has helpers for files, whatever they contain"},
	{"socketfile", nil, "it connects to sockets, whatever listens on them"},
	{"health", nil, "it stores problems that other packages report"},
	{"ipam", nil, "it calls address plugins and stores no networks"},
	{"counters", nil, "it counts what other packages report"},
	{"filebatch", nil, "it encodes what clients and builds send each other"},
	{"template", nil, "it expands templates with the values that it is given"},
	{"wakeup", nil, "it only makes timers"},
	{"gctune", nil, "it only sets limits of the garbage collector"},
	{"eventbus", []string{"filters"}, "it delivers events that other packages make"},
	{"cronspec", nil, "it computes times, whatever happens at them"},
	{"labels", nil, "it has the names of labels, not the objects that have them"},
	{"route", nil, "it compiles labels, wherever they are stored; the gateway serves the routes"},
	{"gateway", []string{"inbound", "promtext", "version"}, "it is a program of its own, which uses the socket of its node only"},
	{"embedded", nil, "it holds the files that a build embeds"},
	{"logmerge", nil, "it merges lines by time; other packages read the logs"},
	{"fieldsupport", nil, "it only lists fields of the API"},
	{"history", []string{"cluster"}, "it stores what other packages measure"},
	{"promtext", nil, "it encodes metrics that other packages collect"},
	{"traffic", nil, "it adds up what other packages report"},
	{"cluster", nil, "all packages use its types, so it may import basic packages only"},
	{"imageref", []string{"cluster"}, "managers and nodes compare references alike, so it looks nothing up"},
	{"confine", []string{"cluster"}, "managers and nodes apply the same rules, so it looks nothing up"},
	{"version", nil, "it only has the version of the build"},
	{"licenses", nil, "it prints texts that the build collects"},
	{"unlockkey", nil, "it encrypts what it is given; other packages store it"},
	{"atomicfile", nil, "it writes files safely, whatever they contain"},
	{"boltfile", nil, "it checks and copies databases, whatever they contain"},
	{"inbound", nil, "it limits connections and messages, whatever they contain"},
	{"filters", nil, "it parses filters; the packages that list objects apply them"},
	{"runtime", nil, "the shim and the logger are programs of their own that must stay small"},
	{"store", []string{"cluster"}, "it holds the objects; other packages decide how they change"},
	{"slot", []string{"cluster", "confine"}, "it interprets specs and tasks, wherever they are stored"},
	{"reconcile", []string{"cluster", "store"}, "it drives the loops, whatever they do"},
	{"services", []string{"cluster", "store", "slot", "reconcile"}, "a control loop is a plan over the store"},
	{"rollout", []string{"cluster", "store", "slot", "reconcile"}, "a control loop is a plan over the store"},
	{"allocate", []string{"cluster", "store", "slot", "reconcile"}, "a control loop is a plan over the store"},
	{"lease", []string{"cluster", "ipam", "store", "reconcile"}, "a control loop is a plan over the store; this one also calls address plugins"},
	{"schedule", []string{"cluster", "store", "slot", "reconcile"}, "a control loop is a plan over the store"},
	{"cron", []string{"cluster", "store", "slot", "reconcile"}, "a control loop is a plan over the store"},
	{"hooks", []string{"cluster", "store", "slot", "reconcile"}, "a control loop is a plan over the store; this one reads logs by a function"},
	{"autoscale", []string{"cluster", "store", "slot", "reconcile", "traffic"}, "a control loop is a plan over the store; this one also gets what tasks use"},
	{"follow", []string{"cluster", "store", "slot", "reconcile"}, "a control loop is a plan over the store; this one asks registries by an interface"},
	{"conditions", []string{"cluster", "gateway", "store", "slot", "reconcile"}, "it reads the store on every manager, and writes only to the board of its host"},
	{"gc", []string{"cluster", "store", "slot", "reconcile"}, "a control loop is a plan over the store"},
	{"ipfailover", []string{"cluster", "store", "reconcile"}, "a control loop is a plan over the store; this one asks hosts by an interface"},
	{"carotation", []string{"cluster", "store", "reconcile"}, "a control loop is a plan over the store"},
	{"localca", []string{"cluster", "store", "reconcile", "gateway"}, "a control loop is a plan over the store; this one writes files that gateways read"},
	{"volumes", []string{"cluster", "store", "reconcile"}, "a control loop is a plan over the store; this one calls CSI plugins by an interface"},
	{"placement", []string{"cluster", "store", "slot", "reconcile", "datacall"}, "a control loop is a plan over the store; this one has nodes copy volumes"},
	{"backup", []string{"cluster", "store", "slot", "reconcile", "datacall", "restic"}, "a control loop is a plan over the store; this one runs restic"},
	{"data", []string{"calls", "cluster", "confine", "store", "slot", "reconcile", "placement", "backup", "datacall", "restic"},
		"it writes requests for moves and backups, which the loops carry out"},
	{"images", []string{"cluster", "imageref", "store", "reconcile"}, "a control loop is a plan over the store; this one asks nodes which images they have"},
	{"alert", []string{"cluster", "store", "reconcile"}, "a control loop is a plan over the store; this one reads conditions and sends messages"},
	{"alertcalls", []string{"alert", "calls", "cluster", "store"}, "it writes receivers and mutes, and alert sends the messages"},
	{"plugincalls", []string{"calls", "cluster", "store"}, "it writes which plugins all nodes have, and the nodes install them"},
	{"datacall", []string{"cluster"}, "managers and nodes both speak it, and it does not do the work"},
	{"restic", []string{"cluster"}, "managers and nodes both run the program, and it decides nothing"},
	{"dataserver", []string{"cluster", "confine", "datacall", "restic", "engine", "image", "imageref", "volume"}, "it does the steps that managers ask for"},
	{"leader", nil, "it starts and stops loops, whatever they do"},
	{"raftlog", []string{"store", "atomicfile", "boltfile"}, "it replicates entries and does not interpret them"},
	{"pki", []string{"atomicfile"}, "it issues and checks certificates; other packages decide who may join"},
	{"gossip", []string{"inbound"}, "it detects failures and carries no other state"},
	{"calls", []string{"store", "raftlog"}, "it decides which manager answers a call, whatever the call does"},
	{"grants", []string{"calls", "cluster", "store", "pki"}, "it stores rights and the audit log; access enforces the rights"},
	{"gateways", []string{"calls", "cluster", "gateway", "grants", "store", "slot"},
		"it reports on the gateway and stores its files; control checks the services"},
	{"control", []string{"confine", "calls", "gateways", "cluster", "filters", "store", "slot", "raftlog", "pki"},
		"it handles what users ask for, not where tasks run nor how managers communicate"},
	{"assign", []string{"cluster", "store", "slot"}, "it computes from the state what a node needs; dispatch has the sessions"},
	{"clusterport", []string{"inbound", "pki"}, "it limits calls and does not interpret them"},
	{"dispatch", []string{"traffic", "assign", "clusterport", "cluster", "history", "inbound", "store", "pki"},
		"it connects managers and nodes; other packages handle the calls"},
	{"membership", append([]string{"traffic", "cluster", "history", "clusterport", "inbound", "store", "raftlog", "pki", "gossip", "control",
		"gateways", "grants", "data", "alertcalls", "plugincalls", "restic", "dispatch", "leader", "atomicfile"}, loops...),
		"it connects the parts of a swarm; the work of a node is given to it as an Agent"},
	{"hostinfo", nil, "it reports what a host supports"},
	{"image", []string{"cluster", "filters", "imageref", "inbound"}, "it stores the images of one host, and asks the leader through a function"},
	{"build", []string{"boltfile", "cluster", "image", "network"}, "it makes images and does not run containers of users"},
	{"volume", []string{"atomicfile", "cluster", "engine", "filters", "hostinfo"}, "it stores the volumes of one host; of engine it uses the views"},
	{"network", []string{"cluster", "atomicfile", "ipam", "hostinfo"}, "it sets up the networks that it is told to"},
	{"csi", []string{"cluster", "atomicfile", "engine", "hostinfo"}, "it calls plugins as it is told to; of engine it uses the pins"},
	{"plugin", []string{"atomicfile", "cluster", "engine", "hostinfo", "image"}, "it runs managed plugins, and other packages call them"},
	{"engine", []string{"confine", "eventbus", "cluster", "history", "traffic", "atomicfile", "boltfile", "filters", "runtime", "image", "network", "hostinfo"}, "it runs containers and does not know the swarm"},
	{"agent", []string{"confine", "eventbus", "cluster", "engine", "image"}, "it gets tasks from a dispatch.Client and does not call managers itself"},
	{"keptlog", nil, "it keeps files, and does not read them"},
	{"reclaim", []string{"build", "cluster", "engine", "image", "imageref", "keptlog", "volume"},
		"it clears the stores of one host, and asks the leader through a function"},
	{"feedserver", []string{"cluster", "gateway", "image", "traffic"}, "it passes on what the agent gets, and calls the leader through a function"},
	{"whoami", []string{"cluster", "image", "runtime"}, "it only contains an image"},
	{"servicelogs", []string{"cluster", "engine", "keptlog", "logmerge"}, "it gets HTTP and the connections between nodes from daemon"},
	{"swarmevents", []string{"eventbus", "cluster", "store"}, "it makes events of changes in the state"},
	{"networks", nil, "it lists the networks of host and swarm by interfaces"},
	{"doctor", []string{"cluster", "control", "hostinfo"}, "it checks and changes nothing"},
	{"access", []string{"confine", "control", "filters", "atomicfile", "cluster", "grants", "eventbus", "pki", "store"}, "it decides about requests that httpapi parses"},
	{"httpapi", []string{"access", "doctor", "build", "eventbus", "cluster", "inbound", "filters", "engine", "image", "hostinfo",
		"control", "data", "grants", "networks", "plugin", "servicelogs"},
		"it translates requests and answers; the membership in a swarm is behind an interface"},
	{"metrics", []string{"cluster", "promtext", "store", "control", "engine"}, "it reads what other packages have"},
	{"rawapi", nil, "it sends requests and does not know the routes"},
	{"loglines", []string{"rawapi"}, "it searches and splits logs, whatever shows them"},
	{"sshconn", nil, "it reaches hosts and daemons, whatever runs there"},
	{"hosts", []string{"cluster", "rawapi", "sshconn", "version"}, "it uses ssh and the Engine API only"},
	{"migrate", []string{"cluster", "hosts", "rawapi", "stack"}, "it uses ssh and the Engine APIs of Docker and skep only"},
	{"cli", []string{"cluster", "gctune", "hosts", "loglines", "migrate", "rawapi", "sshconn", "stack"},
		"the command line uses the Engine API only, so that every client can do the same"},
	{"overview", []string{"cluster", "stack"}, "it interprets answers of the Engine API, which top and the dashboard request"},
	{"dashboard", []string{"cluster", "overview", "rawapi", "loglines", "stack"},
		"it uses the Engine API only, so that the same page comes from a laptop and from a manager"},
	{"stack", []string{"confine", "cluster", "loglines", "logmerge", "rawapi"}, "it uses the Engine API only and stores its data in the swarm"},
	{"registry", []string{"cluster"}, "it uses the Engine API only; managers tell the nodes of the registry"},
	{"top", []string{"cluster", "overview"}, "it uses the Engine API and the command line only"},
	{"install", []string{"atomicfile"}, "it installs the program and uses the daemon through its API"},
	{"machine", []string{"cluster"}, "it starts the daemon as a program"},
	{"daemon", []string{"*"}, "it connects the parts of the daemon"},
	{"commandtree", []string{"cli", "daemon", "dashboard", "install", "licenses", "machine", "registry", "stack", "top"},
		"it connects the parts of the command line"},
	{"testenv", nil, "it only skips tests"},
	{"sim", []string{"*"}, "it is for tests"},
}

// indirect lists packages that must not reach others, not even through packages between them.
// "node/" is every package of that layer.
var indirect = []struct {
	from   []string
	banned []string
	why    string
}{
	{loops, loops, "loops share the store only, so that each can be planned, tested and restarted alone"},
	{loops, []string{"raftlog", "leader", "calls", "control", "gateways", "grants", "data", "alertcalls", "plugincalls", "swarm/"}, "a loop is a plan over the store"},
	{[]string{"node/"}, []string{"manager/", "swarm/", "front/"}, "a node acts on what it is told and never reads the replicated state"},
	{[]string{"manager/", "swarm/"}, []string{"node/", "front/"}, "a manager must work without an engine"},
	{[]string{"httpapi"}, []string{"membership", "dispatch", "gossip", "agent", "leader"}, "the API uses interfaces, so that it also serves a daemon without a swarm"},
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
	{[]string{"github.com/compose-spec/"}, []string{"internal/front/stack/compose/"},
		"only compose translates Compose files to services"},
	{[]string{"github.com/coreos/go-oidc/", "golang.org/x/oauth2"}, []string{"internal/front/access/openid/"}, "only openid calls OpenID providers"},
	{[]string{"github.com/mholt/acmez"}, []string{"internal/gateway/certs/"}, "only certs calls certificate authorities"},
	{[]string{"github.com/quic-go/"}, []string{"internal/gateway/proxy/"}, "the daemon and the command line stay without it"},
	{[]string{"github.com/container-storage-interface/"}, []string{"internal/node/csi/"}, "only csi calls CSI plugins"},
	{[]string{"github.com/hashicorp/raft"}, []string{"internal/manager/raftlog/"}, "other packages propose changes without knowing the log"},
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

// split returns the layer of a package, such as "node/", and the name by which the lists have
// it: that of the folder below its layer or below internal. Both are "" for other modules.
func split(pkg string) (layer, name string) {
	at := strings.Split(pkg, "/")
	if at[0] != "internal" || len(at) < 2 {
		return "", ""
	}
	if pkg == "internal/gateway/route" { // managers and clients compile routes too
		return "", "route"
	}
	if slices.Contains(layers, at[1]) && len(at) > 2 {
		return at[1] + "/", at[2]
	}
	return "", at[1]
}

func nameOf(pkg string) string {
	_, name := split(pkg)
	return name
}

// among reports whether a list has a package or its layer.
func among(list []string, pkg string) bool {
	layer, name := split(pkg)
	return slices.Contains(list, name) || layer != "" && slices.Contains(list, layer)
}

func TestIndirectImports(t *testing.T) {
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
			if to != "" && to != from && !slices.Contains(may, to) && !slices.Contains(may, "*") {
				t.Errorf("%s must not import %s: %s. The list is in imports_test.go", pkg, i, packages[at].why)
			}
			if strings.HasPrefix(i, "cmd/") || to == "sim" && from != "sim" || (to == "daemon" || to == "cli") && from != "commandtree" && from != to {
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
	for _, i := range imports(t, func(string) bool { return true })["internal/cluster"] {
		std := !strings.Contains(strings.SplitN(i, "/", 2)[0], ".")
		if !std && !strings.HasPrefix(i, "github.com/moby/moby/api/types/") && !slices.Contains(basic, nameOf(i)) {
			t.Errorf("cluster imports %s: it may import the standard library, the types of the Engine API and basic packages only", i)
		}
	}
}

func TestPlansAndStoreArePure(t *testing.T) {
	for pkg, is := range imports(t, func(f string) bool {
		return path.Base(f) == "plan.go" || strings.HasPrefix(filepath.ToSlash(f), "internal/manager/store/")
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
			(filepath.Base(p) == "plan.go" || strings.HasPrefix(p, "internal/manager/store/")) {
			files = append(files, p)
		}
		return err
	})
	if err != nil || len(files) == 0 {
		t.Fatalf("no plan and no store found: %v", err)
	}
	return files
}
