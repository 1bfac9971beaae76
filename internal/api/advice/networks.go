package advice

import (
	"fmt"

	"github.com/skep-dev/skep/internal/cluster"
)

// OpenCommand returns the command that opens doors for a stack.
func OpenCommand(stack string, doors ...cluster.Door) string {
	command := "skep stack seal " + stack
	for _, d := range doors {
		if d.Service != "" {
			command += " --service " + d.String()
		} else {
			command += " --address " + d.String()
		}
	}
	return command
}

// Overlap describes the effect of a network that overlaps a subnet of a host.
func Overlap(o cluster.Overlap, host string, ingress bool) string {
	effect := "its containers cannot reach other machines in that range"
	if ingress {
		effect = "published ports and connections to other machines in that range may fail there"
	}
	return fmt.Sprintf("its subnet %s overlaps %s, an address, route or name server of %s, so %s", o.Network, o.Host, host, effect)
}
