package hosts

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/internal/client/sshconn"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// maxParallel is the number of hosts that are worked on at the same time.
const maxParallel = 8

// Options are what adding and upgrading hosts have in common.
type Options struct {
	Hosts    []string
	Packages Packages
	// Current returns the daemon of the current context, and may be nil. Chosen means that the daemon is on another
	// computer, and must answer.
	Current func() client.APIClient
	Chosen  bool
	// Addresses are the user's own names for hosts, by the ids of their nodes. They take precedence over labels.
	Addresses map[string]string
	// Remember stores such names, and the managers, in the context of the swarm.
	Remember func(ctx context.Context, manager client.APIClient, addresses map[string]string) error
	Out      io.Writer
	// Also says what else the command will do. It is printed with the plan.
	Also string
	// Confirm is called after the plan was printed. Its error ends the command.
	Confirm func(context.Context) error
}

// session has the logins of a command, and the swarm that it works on.
type session struct {
	Options
	named   []*host // the hosts that the user has named
	others  []*host // the hosts that were reached at the SSH addresses in the labels of nodes
	release *release

	manager     client.APIClient // nil if there is no swarm yet
	managerHost *host            // the host of manager; nil if manager is the current context's daemon
	swarm       swarm.Swarm
	nodes       []swarm.Node

	printing sync.Mutex
}

// open logs in to the hosts and finds the swarm.
func (s *session) open(ctx context.Context) error {
	for _, arg := range s.Hosts {
		h, err := parseHost(arg)
		if err != nil {
			return err
		}
		s.named = append(s.named, h)
	}
	var failed []error
	for _, h := range s.named { // one by one, since ssh may ask the user
		if err := h.login(ctx); ctx.Err() != nil {
			return context.Cause(ctx)
		} else if err != nil {
			failed = append(failed, fmt.Errorf("%s: %w", h, err))
		}
	}
	if len(failed) > 0 {
		return errors.Join(failed...)
	}
	if err := each(ctx, s.named, func(h *host) error { return h.inspect(ctx) }); err != nil {
		return err
	}
	return s.findSwarm(ctx)
}

// findSwarm reads the swarm of the current context, or else that of the first host, if there is one.
func (s *session) findSwarm(ctx context.Context) error {
	s.manager, s.swarm, s.nodes = nil, swarm.Swarm{}, nil
	errCurrent := s.useCurrent(ctx)
	if s.manager == nil && len(s.named) > 0 && s.named[0].swarm.ControlAvailable {
		s.managerHost, s.manager = s.named[0], s.named[0].api
	}
	if s.manager == nil {
		return errCurrent
	}
	return s.readSwarm(ctx)
}

// useCurrent sets s.manager to the daemon of the current context if that is a manager of skep. It returns an error if
// the daemon may be in a swarm, but cannot be used.
func (s *session) useCurrent(ctx context.Context) error {
	if s.Current == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, 2*sshconn.ConnectTime)
	defer cancel()
	server, err := s.Current().ServerVersion(ctx, client.ServerVersionOptions{})
	if err == nil && !strings.Contains(strings.ToLower(server.Platform.Name), "skep") {
		return nil
	}
	var info client.SystemInfoResult
	if err == nil {
		info, err = s.Current().Info(ctx, client.InfoOptions{})
	}
	const choose = "name a manager as the first host. For a new swarm, `skep node add` has --new-swarm"
	switch state := info.Info.Swarm; {
	case err != nil && s.Chosen:
		return fmt.Errorf("%w\nThe daemon of the current context does not answer: %s", err, choose)
	case state.LocalNodeState == swarm.LocalNodeStateLocked:
		return errors.New("the manager of the current context is locked: run `skep swarm unlock`, or name another as the first host")
	case state.ControlAvailable:
		s.manager = s.Current()
	case err == nil && state.LocalNodeState != swarm.LocalNodeStateInactive:
		return fmt.Errorf("the daemon of the current context is in a swarm, but not a working manager: %s", choose)
	}
	return nil
}

func (s *session) readSwarm(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, apiTime)
	defer cancel()
	got, err := s.manager.SwarmInspect(ctx, client.SwarmInspectOptions{})
	if err != nil {
		return err
	}
	if got.Swarm.JoinTokens.Worker == "" { // only admins see join tokens
		return errs.Deniedf("this needs the role admin")
	}
	list, err := s.manager.NodeList(ctx, client.NodeListOptions{})
	if err != nil {
		return err
	}
	s.swarm, s.nodes = got.Swarm, list.Items
	slices.SortFunc(s.nodes, func(a, b swarm.Node) int { return strings.Compare(nameOf(&a), nameOf(&b)) })
	return nil
}

func nameOf(n *swarm.Node) string { return sanitize.Strip(n.Description.Hostname) }

// hostOf returns the host of a node: one that the user has named, now or earlier, or else the one in its label. If its
// daemon does not answer or is locked, it is recognised by its certificate.
func (s *session) hostOf(ctx context.Context, n *swarm.Node) (*host, error) {
	isNode := func(h *host) bool { return cmp.Or(h.swarm.NodeID, h.nodeID) == n.ID }
	if i := slices.IndexFunc(s.named, isNode); i >= 0 {
		return s.named[i], nil
	}
	address := cmp.Or(s.Addresses[n.ID], n.Spec.Labels[labels.SSH])
	if address == "" {
		return nil, errors.New("its SSH address is not known: add it to the command, as ssh://USER@HOST")
	}
	h, err := parseHost(address)
	if err != nil {
		return nil, err
	}
	if s.Addresses[n.ID] == "" {
		h.url = sshconn.PreferAlias(ctx, h.url, nameOf(n))
	}
	s.others = append(s.others, h)
	if err = h.login(ctx); err == nil {
		err = h.inspect(ctx)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w\nIf you log in to it in another way, name it once: skep node add ssh://USER@HOST", h.url, err)
	}
	if !isNode(h) {
		return nil, fmt.Errorf("%s is another host: add the right one to the command", h.url)
	}
	return h, nil
}

// storeSSHAddress stores the SSH address of a host in a label of its node, unless that has one. The user's own name
// for the host goes into the context.
func (s *session) storeSSHAddress(ctx context.Context, h *host) error {
	err := s.updateNode(ctx, h.swarm.NodeID, func(spec *swarm.NodeSpec) {
		if old := spec.Labels[labels.SSH]; old == "" || old == h.url.String() { // an alias is of no use to other users
			spec.Labels[labels.SSH] = h.address
		}
	})
	if err != nil {
		return err
	}
	return s.Remember(ctx, s.manager, map[string]string{h.swarm.NodeID: h.endpoint()})
}

// updateNode changes the role or the labels of a node. It tries again unless the swarm finds the change invalid.
func (s *session) updateNode(ctx context.Context, id string, change func(*swarm.NodeSpec)) (refusal error) {
	err := Await(ctx, daemonTime, func(ctx context.Context) error {
		got, err := s.manager.NodeInspect(ctx, id, client.NodeInspectOptions{})
		if err != nil {
			return err
		}
		old, spec := got.Node.Spec, got.Node.Spec
		spec.Labels = map[string]string{}
		maps.Copy(spec.Labels, old.Labels)
		if change(&spec); spec.Role == old.Role && maps.Equal(spec.Labels, old.Labels) {
			return nil
		}
		_, err = s.manager.NodeUpdate(ctx, id, client.NodeUpdateOptions{Version: got.Node.Version, Spec: spec})
		if errdefs.IsInvalidArgument(err) {
			refusal, err = err, nil
		}
		return err
	})
	return cmp.Or(err, refusal)
}

// awaitNode waits until a node is ready with the version of its host's daemon.
func (s *session) awaitNode(ctx context.Context, id string, h *host) error {
	return Await(ctx, daemonTime, func(ctx context.Context) error {
		got, err := s.manager.NodeInspect(ctx, id, client.NodeInspectOptions{})
		if err != nil {
			return err
		}
		if got.Node.Description.Engine.EngineVersion != h.build.Version {
			return errors.New("its daemon has not reached the managers; see `skep doctor` there")
		}
		return checkReady(&got.Node)
	})
}

// checkReady returns an error unless a node is ready and, if it is a manager, is a reachable member of Raft.
func checkReady(n *swarm.Node) error {
	if n.Status.State != swarm.NodeStateReady {
		return fmt.Errorf("node %s is %s", nameOf(n), n.Status.State)
	}
	if n.Spec.Role == swarm.NodeRoleManager && (n.ManagerStatus == nil || n.ManagerStatus.Reachability != swarm.ReachabilityReachable) {
		return fmt.Errorf("manager %s is not reachable", nameOf(n))
	}
	return nil
}

// openRelease finds the release, once.
func (s *session) openRelease(ctx context.Context) (err error) {
	if s.release == nil {
		s.release, err = s.Packages.open(ctx)
	}
	return err
}

func (s *session) close() {
	for _, h := range slices.Concat(s.named, s.others) {
		h.close()
	}
	if s.release != nil {
		s.release.close()
	}
}

// say prints a line. It is safe for concurrent use.
func (s *session) say(format string, args ...any) {
	s.printing.Lock()
	defer s.printing.Unlock()
	fmt.Fprintf(s.Out, format+"\n", args...)
}

// each calls f for all items at the same time, and returns all errors with the names of their items.
func each[T fmt.Stringer](ctx context.Context, items []T, f func(T) error) error {
	var group errgroup.Group
	group.SetLimit(maxParallel)
	failed := make([]error, len(items))
	for i, item := range items {
		group.Go(func() error {
			if err := f(item); err != nil {
				failed[i] = fmt.Errorf("%s: %w", item, err)
			}
			return nil
		})
	}
	if _ = group.Wait(); ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return errors.Join(failed...)
}

// withHint adds a line to an error, unless the user has interrupted the command.
func withHint(ctx context.Context, err error, hint string) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return fmt.Errorf("%w\n%s", err, hint)
}

const unchanged = "Nothing was changed."
