//go:build root

package network

import (
	"context"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/nodeapi"
)

func TestPortsOfTheGatewayAreOpenInOtherFirewalls(t *testing.T) {
	const firewalld = `cp -a /etc/firewalld $DIR/; mount --bind $DIR/firewalld /etc/firewalld
		mount -t tmpfs none /run
		echo '<busconfig><listen>'$DBUS_SYSTEM_BUS_ADDRESS'</listen><policy context="default">
			<allow user="*"/><allow own="*"/><allow send_destination="*" eavesdrop="true"/><allow eavesdrop="true"/></policy></busconfig>' >$DIR/bus.conf
		dbus-daemon --config-file=$DIR/bus.conf --nofork --nopidfile &
		until test -e $DIR/bus; do sleep 0.1; done
		exec firewalld --nofork --nopid`
	for _, c := range []struct{ name, close, list, open string }{
		{"iptables", "iptables -P INPUT DROP", "iptables -S", "--dport 443"},
		{"iptables-legacy", "iptables-legacy -P INPUT DROP", "iptables-legacy -S", "--dport 443"},
		{"firewalld", "", "firewall-cmd --list-ports", "443/tcp"},
	} {
		t.Run(c.name, func(t *testing.T) {
			h := newTestHost(t)
			bus := "DBUS_SYSTEM_BUS_ADDRESS=" + h.bus
			if c.close != "" {
				h.in(c.close)
			} else {
				fw := h.command(firewalld, bus)
				must(t, fw.Start())
				t.Cleanup(func() { fw.Process.Kill(); fw.Wait() })
			}
			listed := func(want bool) {
				t.Helper()
				eventually(t, "the ports are listed as wanted", func() bool {
					out, err := h.command(c.list, bus).Output()
					return err == nil && strings.Contains(string(out), c.open) == want
				})
			}
			ports := cluster.GatewaySettings{HTTPPort: 80, HTTPSPort: 443}.Ports()
			must(t, h.Apply(context.Background(), true, []nodeapi.Item{{Kind: nodeapi.ItemGateway, ID: cluster.GatewayService, Gateway: &nodeapi.WantedGateway{Ports: ports}}}))
			listed(true)
			echo(t, h.ns, "tcp", 443)
			reaches(t, c.name, h.outside, "tcp", hostAddr+":443", outsideAddr)
			must(t, h.Apply(context.Background(), true, nil))
			listed(false)
		})
	}
}
