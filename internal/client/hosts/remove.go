package hosts

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/specs/labels"
)

// freedAddresses returns the addresses of the nodes that were removed, unless a remaining node has the same.
func freedAddresses(before, after []swarm.Node) (gone []netip.Addr) {
	for _, old := range before {
		remains := slices.ContainsFunc(after, func(n swarm.Node) bool { return n.ID == old.ID || n.Status.Addr == old.Status.Addr })
		if addr, err := netip.ParseAddr(old.Status.Addr); err == nil && !remains {
			gone = append(gone, addr)
		}
	}
	return gone
}

// CloseFirewalls deletes the rules that admit removed nodes from the firewalls of the others. before are the nodes
// from before the removal. It logs in to the nodes only if logIn is set, and its error names the rules that may be left.
func CloseFirewalls(ctx context.Context, o Options, before []swarm.Node, logIn bool) error {
	s := &session{Options: o, manager: o.Current()}
	defer s.close()
	if err := s.readSwarm(ctx); err != nil {
		return fmt.Errorf("the firewalls of the nodes were not checked: %w", err)
	}
	gone := freedAddresses(before, s.nodes)
	if len(gone) == 0 {
		return nil
	}
	var failed []error
	list := strings.Trim(fmt.Sprint(gone), "[]")
	for _, n := range s.nodes {
		if n.Spec.Labels[labels.SSH] == "" { // skep has not opened its firewall
			continue
		}
		h, err := (*host)(nil), checkReady(&n)
		if !logIn {
			err = errors.New("this command did not come through ssh")
		}
		if err == nil {
			h, err = s.hostOf(ctx, &n)
		}
		if err == nil {
			_, err = h.changeFirewall(ctx, "close", s.swarm.DataPathPort, s.swarm.Spec.Labels[labels.Underlay] != "", gone)
		}
		if err != nil {
			failed = append(failed, fmt.Errorf("the firewall of %s may still admit %s: %w", nameOf(&n), list, err))
		} else if h.firewall != "" {
			s.say("%s: %s no longer admits %s", nameOf(&n), h.firewall, list)
		}
	}
	if len(failed) > 0 {
		failed = append(failed, errors.New("`ufw status numbered` or `firewall-cmd --list-rich-rules` there shows the rules to delete"))
	}
	return errors.Join(failed...)
}
