package network

import (
	"cmp"

	"github.com/skep-dev/skep/internal/node/network/overlay"
)

// Containers keep running through an upgrade from any release, so a daemon finds on its host what that release has left.
// Most of it needs no code: a daemon rewrites its nftables tables, and deletes the interfaces with its mark that it does not
// want. hostnet.Read reads the stored networks of all releases.

// sealPorts closes the host's side of an adopted container's bridge ports, at which 1.0.0 accepted packets.
func (m *Manager) sealPorts(s *sandbox) {
	for _, ep := range s.Endpoints {
		if err := m.links.SealPort(cmp.Or(ep.HostLink, overlay.LinkName(ep.NetworkID, s.ContainerID))); err != nil {
			m.log.Warn("the host still accepts packets at the port of a container", "container", s.ContainerID, "err", err)
		}
	}
}
