package link

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/vishvananda/netlink"
)

// Mark identifies the daemon that owns an interface: by the alias of a bridge, and the group of a veth pair.
type Mark struct {
	Owner string // eight hexadecimal digits; without an owner, interfaces are never swept
}

// bridgeAlias begins the alias of a daemon's bridge. The owner follows.
const bridgeAlias = "skep bridge "

func (m Mark) alias() string {
	if m.Owner == "" {
		return ""
	}
	return bridgeAlias + m.Owner
}

// Group returns the group of the owner's veth pairs.
func (m Mark) Group() uint32 {
	n, err := strconv.ParseUint(m.Owner, 16, 32)
	if err != nil {
		return 0 // the kernel's default group
	}
	return uint32(n)
}

// Own marks an interface as this daemon's. After this daemon has ended, another one deletes the interface unless one of
// the marked interfaces still has ports; see SweepOwners.
func (l *Host) Own(link netlink.Link) error {
	if alias := l.mark.alias(); alias != "" && link.Attrs().Alias != alias {
		return l.LinkSetAlias(link, alias)
	}
	return nil
}

// Taken reports whether an interface exists that this daemon does not own.
func (l *Host) Taken(name string) (bool, error) {
	link, err := l.LinkByName(name)
	if Missing(err) {
		return false, nil
	}
	return err == nil && link.Attrs().Alias != l.mark.alias(), err
}

// Marked reports whether an interface exists and has an alias.
func (l *Host) Marked(name string) (bool, error) {
	link, err := l.LinkByName(name)
	if Missing(err) {
		return false, nil
	}
	return err == nil && link.Attrs().Alias != "", err
}

// sweep deletes the interfaces for which leftover returns true.
func (l *Host) sweep(leftover func(netlink.Link) bool) error {
	all, err := l.LinkList()
	if err != nil {
		return err
	}
	var errs []error
	for _, link := range all {
		if leftover(link) {
			if err := l.LinkDel(link); err != nil && !Missing(err) {
				errs = append(errs, fmt.Errorf("interface %s: %w", link.Attrs().Name, err))
			}
		}
	}
	return errors.Join(errs...)
}

// SweepPairs deletes this daemon's veth pairs and those that any daemon has marked for deletion, except for those to keep.
func (l *Host) SweepPairs(keep map[string]bool) error {
	ours := l.mark.Group()
	return l.sweep(func(link netlink.Link) bool {
		return ours != 0 && link.Type() == "veth" && (link.Attrs().Group == ours || link.Attrs().Group == deletingGroup) && !keep[link.Attrs().Name]
	})
}

// PluggedByOthers reports whether another daemon has plugged a container into a bridge whose alias has this prefix.
func (l *Host) PluggedByOthers(alias string) (bool, error) {
	all, err := l.LinkList()
	if err != nil {
		return false, err
	}
	bridges := map[int]bool{}
	for _, link := range all {
		bridges[link.Attrs().Index] = strings.HasPrefix(link.Attrs().Alias, alias)
	}
	return slices.ContainsFunc(all, func(link netlink.Link) bool {
		at := link.Attrs()
		// The group of a veth pair is its owner's mark, unless it is the default group or that of pairs being deleted.
		return link.Type() == "veth" && at.Group != 0 && at.Group != deletingGroup && at.Group != l.mark.Group() && bridges[at.MasterIndex]
	}), nil
}

// SweepAliased deletes the interfaces whose alias has a prefix, except for those to keep.
func (l *Host) SweepAliased(alias string, keep map[string]bool) error {
	return l.sweep(func(link netlink.Link) bool {
		return strings.HasPrefix(link.Attrs().Alias, alias) && !keep[link.Attrs().Name]
	})
}

// SweepOwners deletes the bridges of other daemons that do not run and have no running containers. It
// returns, for each owner of a bridge or of one of the tables, whether it is gone.
func (l *Host) SweepOwners(tables map[string]string, runs func(owner string) bool) (gone map[string]bool, err error) {
	all, err := l.LinkList()
	if err != nil {
		return nil, err
	}
	plugged := map[int]bool{} // bridges with something in them
	for _, link := range all {
		plugged[link.Attrs().MasterIndex] = true
	}
	used := map[string]bool{l.mark.Owner: true}
	for _, owner := range tables {
		used[owner] = used[owner] || false // adds the key, so that the owner is checked below
	}
	for _, link := range all {
		if owner, ours := strings.CutPrefix(link.Attrs().Alias, bridgeAlias); ours {
			used[owner] = used[owner] || plugged[link.Attrs().Index]
		}
	}
	gone = map[string]bool{}
	for owner, alive := range used {
		gone[owner] = !alive && !runs(owner)
	}
	return gone, l.sweep(func(link netlink.Link) bool {
		owner, ours := strings.CutPrefix(link.Attrs().Alias, bridgeAlias)
		return ours && gone[owner]
	})
}
