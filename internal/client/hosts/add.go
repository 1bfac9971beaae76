package hosts

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"golang.org/x/mod/semver"

	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/version"
)

// AddOptions are the options of Add.
type AddOptions struct {
	Options
	Choices
	// JoinLocal decides whether the hosts join a swarm that has only this computer, and may have been a trial.
	JoinLocal func(context.Context) bool
	// Check is called before the plan is printed. manager is nil for a new swarm.
	Check func(ctx context.Context, manager client.APIClient) error
	// NewContext means that the user has named a context other than the current one.
	NewContext bool
	// PlanContext returns a line about the context for a manager, and a function that writes it. It is not called if the
	// swarm is that of the current context. nodeID is empty for a new swarm.
	PlanContext func(hostname, nodeID, endpoint string) (line string, write func() error, err error)
	// Finish is called when all hosts are in the swarm, with their daemons by their names.
	Finish func(ctx context.Context, manager client.APIClient, daemons map[string]client.APIClient) error
}

// Choices are what the user has decided about the hosts and the swarm. Add decides what is zero.
type Choices struct {
	Role      swarm.NodeRole // of the named hosts
	Advertise string         // an interface or a subnet
	Underlay  string         // of a new swarm: "wireguard" or "none"
	Pools     []netip.Prefix // of a new swarm
}

// adder adds hosts to a swarm.
type adder struct {
	*session
	Choices

	members      []*member // the nodes of the swarm, and then the joining hosts
	notes        []string
	writeContext func() error
}

// Add makes hosts nodes of a swarm, which it creates if there is none. It does only what is missing, so it completes what
// was interrupted.
func Add(ctx context.Context, o AddOptions) error {
	a := &adder{session: &session{Options: o.Options}, Choices: o.Choices}
	defer a.close()
	err := a.open(ctx)
	if err == nil && a.isLocalTrial() {
		if o.JoinLocal(ctx) {
			a.say("The hosts join the swarm of this computer. For a swarm of their own, add --new-swarm.\n")
		} else {
			a.Current = nil
			err = a.findSwarm(ctx)
		}
	}
	if err == nil {
		err = a.checkManagerVersions()
	}
	if err == nil {
		err = o.Check(ctx, a.manager)
	}
	if err == nil {
		err = a.plan(ctx)
	}
	if err == nil && (a.manager == nil || a.managerHost != nil) { // a new swarm, or that of a named host
		var line string
		line, a.writeContext, err = o.PlanContext(a.named[0].hostname, a.named[0].swarm.NodeID, a.named[0].endpoint())
		a.notes = append(a.notes, line)
	} else if err == nil && o.NewContext {
		err = errors.New("--name: the hosts would join the swarm of the current context, so no other is written. For a new swarm, add --new-swarm")
	} else {
		a.note("This is the swarm of the current context, so no context is written.")
	}
	if err != nil {
		return withHint(ctx, err, unchanged)
	}
	a.notes = append(a.notes, o.Also)
	a.printPlan()
	if err := a.Confirm(ctx); err != nil {
		return err
	}
	if err := a.openPorts(ctx); err != nil {
		return err
	}
	if err := a.apply(ctx); err != nil {
		return withHint(ctx, err, "Run the same command again to go on.")
	}
	daemons := map[string]client.APIClient{}
	for _, h := range a.named {
		daemons[h.String()] = h.api
	}
	return o.Finish(ctx, a.manager, daemons)
}

// isLocalTrial reports whether the swarm has only this computer, which Add has not set up and the user has not named.
func (a *adder) isLocalTrial() bool {
	return !a.Chosen && len(a.nodes) == 1 && a.nodes[0].Spec.Labels[labels.SSH] == "" &&
		!slices.ContainsFunc(a.named, func(h *host) bool { return h.swarm.NodeID == a.nodes[0].ID })
}

// checkManagerVersions returns an error if a manager is too old for the hosts that would join.
func (a *adder) checkManagerVersions() error {
	for _, n := range a.nodes {
		theirs := sanitize.Strip(n.Description.Engine.EngineVersion)
		if isManager(&n) && checkReady(&n) == nil && version.TooOld(theirs) {
			return fmt.Errorf("the manager %s runs skep %s: first upgrade the swarm with `skep swarm upgrade`", nameOf(&n), theirs)
		}
	}

	return nil
}

// note adds a line to the plan.
func (a *adder) note(format string, args ...any) {
	a.notes = append(a.notes, sanitize.Strip(fmt.Sprintf(format, args...)))
}

// joining returns the members that are not nodes of the swarm yet.
func (a *adder) joining() []*member {
	return slices.DeleteFunc(slices.Clone(a.members), func(m *member) bool { return m.node != nil })
}

// plan decides what to do, and verifies the packages. It changes nothing.
func (a *adder) plan(ctx context.Context) error {
	if a.manager != nil && a.Underlay != "" && cmp.Or(a.swarm.Spec.Labels[labels.Underlay], "none") != a.Underlay {
		return errors.New("--underlay is for a new swarm: one that is there keeps what it has")
	}
	if a.manager != nil && slices.ContainsFunc(a.Pools, func(p netip.Prefix) bool { return !slices.Contains(a.swarm.DefaultAddrPool, p) }) {
		return errors.New("--default-addr-pool is for a new swarm: one that is there keeps what it has")
	}
	if err := a.listMembers(ctx); err != nil {
		return err
	}
	a.planReplacements(func() ([]skepapi.NodeVolume, error) { return a.listVolumes(ctx) })
	chooseRoles(a.members, a.Role)
	if err := a.choosePackages(ctx); err != nil {
		return err
	}
	if err := a.chooseAddresses(ctx); err != nil {
		return err
	}
	managers := 0
	for _, m := range a.members {
		if m.manager {
			managers++
		}
		if m.named && isManager(m.node) && a.Role == swarm.NodeRoleWorker {
			a.note("%s stays a manager: `skep node demote` changes that.", m)
		}
	}
	if a.manager == nil {
		a.note("The new swarm keeps data with its service, and rotates the logs of tasks.")
	} else if err := a.checkSubnets(ctx); err != nil {
		return err
	}
	a.planEncryption()
	a.planPublicAddresses(ctx)
	if len(a.joining()) > 0 && managers < safeManagers && len(a.members) >= safeManagers {
		a.note("The swarm needs three managers to survive the loss of one: see `skep node promote`.")
	}
	return a.planFirewalls(ctx)
}

// listMembers checks the named hosts. If some will join, it logs in to the other nodes, whose firewalls must admit them.
func (a *adder) listMembers(ctx context.Context) error {
	if err := a.matchHosts(); err != nil || len(a.joining()) == 0 {
		return err
	}
	for _, m := range a.members {
		if m.host != nil || m.node.Status.State != swarm.NodeStateReady {
			continue
		}
		var err error
		if m.host, err = a.hostOf(ctx, m.node); err != nil {
			a.note("The firewall of %s is left as it is: %v", m, err)
		}
	}
	return context.Cause(ctx)
}

// matchHosts makes members of the nodes and the named hosts. Its error names all hosts that cannot join.
func (a *adder) matchHosts() error {
	for i := range a.nodes {
		m := &member{node: &a.nodes[i]}
		m.addr, _ = netip.ParseAddr(m.node.Status.Addr)
		a.members = append(a.members, m)
	}
	var failed []error
	var talkative []string
	for i, h := range a.named {
		at := slices.IndexFunc(a.nodes, func(n swarm.Node) bool { return n.ID == h.swarm.NodeID })
		duplicate := slices.IndexFunc(a.named[:i], func(other *host) bool { return other.hostname == h.hostname })
		nameTaken := slices.ContainsFunc(a.nodes, func(n swarm.Node) bool { return nameOf(&n) == h.hostname && checkReady(&n) == nil })
		if h.talkative {
			talkative = append(talkative, h.String())
		}
		switch err := h.checkFree(); {
		case duplicate >= 0:
			failed = append(failed, fmt.Errorf("%s and %s both have the host name %s: name each host once, and rename one if they are two",
				a.named[duplicate].url, h.url, h.hostname))
		case at >= 0:
			a.members[at].host, a.members[at].named = h, true
		case err != nil:
			failed = append(failed, fmt.Errorf("%s: %w", h, err))
		case nameTaken:
			failed = append(failed, fmt.Errorf("%s: a node of the swarm has the host name %s already: give this host another", h.url, h.hostname))
		default:
			a.members = append(a.members, &member{host: h, named: true})
			for _, note := range h.sizeNotes() {
				a.notes = append(a.notes, sanitize.Strip(h.String())+" "+note)
			}
		}
	}
	if len(talkative) > 0 {
		a.note("The login shell prints text on %s. skep skips it, but docker and its plugins cannot: "+
			"for them, make ~/.bashrc print only in interactive shells.", strings.Join(talkative, ", "))
	}
	return errors.Join(failed...)
}

// choosePackages selects and verifies the packages of the hosts whose daemon is missing, broken or too old.
func (a *adder) choosePackages(ctx context.Context) error {
	swarmVersion := ""
	for _, n := range a.nodes {
		if n.ManagerStatus != nil && n.ManagerStatus.Leader {
			swarmVersion = sanitize.Strip(n.Description.Engine.EngineVersion)
		}
	}
	a.Packages.Version = cmp.Or(swarmVersion, a.Packages.Version)
	for _, m := range a.joining() {
		if !version.TooOld(m.build.Version) && !m.interrupted {
			continue
		}
		err := a.openRelease(ctx)
		if err != nil {
			return err
		}
		if m.install, err = a.release.choose(ctx, &m.facts); err != nil {
			return fmt.Errorf("%s: %w", m, err)
		}
	}
	if a.release == nil {
		return nil
	}
	if a.release.signer == "" && semver.Compare("v"+a.release.Version, "v"+swarmVersion) < 0 {
		return fmt.Errorf("the swarm runs skep %s, which is newer than this one. In the clone, run: git pull && make build", swarmVersion)
	}
	a.notes = append(a.notes, a.release.origin())
	if swarmVersion != "" && swarmVersion != a.release.Version {
		a.note("The leader runs skep %s: see `skep swarm upgrade`.", swarmVersion)
	} else if slices.ContainsFunc(a.members, func(m *member) bool { return m.host != nil && m.install == nil && !a.release.sameBuild(m.build) }) {
		a.note("Other nodes run another build of skep: see `skep swarm upgrade`.")
	}
	return nil
}

func (a *adder) printPlan() {
	table := tabwriter.NewWriter(a.Out, 0, 0, 3, ' ', 0)
	fmt.Fprintln(table, "HOST\tADDRESS\tROLE\tTO DO")
	for i, m := range a.members {
		role := swarm.NodeRoleWorker
		if m.manager {
			role = swarm.NodeRoleManager
		}
		fmt.Fprintf(table, "%s\t%s\t%s\t%s\n", m, m.addr, role, cmp.Or(strings.Join(m.steps(i == 0), ", "), "nothing"))
	}
	table.Flush()
	if notes := slices.DeleteFunc(a.notes, func(n string) bool { return n == "" }); len(notes) > 0 {
		a.say("\n%s", strings.Join(notes, "\n"))
	}
	a.say("")
}
