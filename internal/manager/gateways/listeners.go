package gateways

import (
	"context"
	"encoding/json"
	"fmt"
	"net/netip"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// loopbackLimit is how long a task may listen only at a loopback address. Some images do so while they set up their data.
const loopbackLimit = 15 * time.Second

// listenersTime is how long a node has to say where a task listens.
const listenersTime = 10 * time.Second

// listeners asks the node of a task for the addresses at which the task listens on a TCP port.
func (c *Checker) listeners(ctx context.Context, t *cluster.Task, port uint16) (addrs []netip.Addr, _ error) {
	ctx, cancel := context.WithTimeout(ctx, listenersTime)
	defer cancel()

	query := nodeapi.ListenerQuery{Container: t.Status.ContainerID, Port: port}
	raw, err := c.AskNode(ctx, t.NodeID, nodeapi.KindListeners, query)
	if err != nil {
		return nil, fmt.Errorf("the node of its task does not say where that listens: %w", err)
	}

	err = json.Unmarshal(raw, &addrs)
	return addrs, err
}

// wrongListener returns the first of the addresses at which a task listens, unless one of them covers the wanted one.
func wrongListener(addrs []netip.Addr, wanted netip.Addr) netip.Addr {
	for _, addr := range addrs {
		if addr.IsUnspecified() || addr == wanted {
			return netip.Addr{}
		}
	}
	if len(addrs) == 0 {
		return netip.Addr{}
	}

	return addrs[0]
}

// listenAdvice says what to change in a program that listens only at an address.
func listenAdvice(addr netip.Addr) string {
	if addr.IsLoopback() {
		return fmt.Sprintf("the program listens only on %s, and must listen on 0.0.0.0: "+
			"set that in its command, or in the variable that it reads, such as HOST=0.0.0.0", addr)
	}

	return fmt.Sprintf("the program listens only on %s, and must listen on 0.0.0.0: "+
		"if it takes the address from its host name, as Next.js does, set the variable HOSTNAME=0.0.0.0", addr)
}

// Limit returns how long a task that is ready may fail the readiness check with this answer.
func (a Answer) Limit() time.Duration {
	switch {
	case !a.Listener.IsValid():
		return CheckLimit
	case a.Listener.IsLoopback():
		return loopbackLimit
	}

	return 0
}
