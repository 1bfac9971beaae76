package cluster

import (
	"fmt"
	"strings"

	"github.com/moby/moby/api/types/swarm"
)

// If another program uses a published port on a node, the node reports it with a label of its
// engine. The API has no field for it, and every client can show labels. The value names the
// program.
const (
	takenPrefix = "skep.port."
	takenSuffix = ".taken"
	// MaxTaken limits the ports that a node reports.
	MaxTaken = 64
)

// LabelTaken returns the label for a port such as "8080/tcp".
func LabelTaken(port string) string { return takenPrefix + port + takenSuffix }

// TakenPort returns the port of such a label, or an empty string for other labels.
func TakenPort(label string) string {
	rest, ok := strings.CutPrefix(label, takenPrefix)
	port, ends := strings.CutSuffix(rest, takenSuffix)
	if !ok || !ends {
		return ""
	}
	return port
}

// PortName returns a published port in the form 8080/tcp.
func PortName(p swarm.PortConfig) string { return fmt.Sprintf("%d/%s", p.PublishedPort, p.Protocol) }
