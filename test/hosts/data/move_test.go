//go:build root

package data

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/test/hosts/fixtures/await"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestAMoveGoesFromNodeToNode counts the bytes that the destination gets from the source.
func TestAMoveGoesFromNodeToNode(t *testing.T) {
	fleet.Parallel(t)
	const size = 40_000_000
	f := fleet.New(t, "m1", "m2", "m3", "w1")
	f.Swarm([]string{"m1", "m2", "m3"}, []string{"w1"})
	leader := f.Leader("m1")
	peer := other(leader, "m2", "m3")
	f.Load("busybox", peer, "w1")
	sum := f.Do("w1", "run --rm -v data:/data busybox sh -c", fmt.Sprintf("head -c %d /dev/urandom | tee /data/file | md5sum", size))
	f.Prints(peer, "volume ls --nodes", "data")
	f.Do(peer, "service create --detach --name db --keep-data --mount src=data,dst=/data"+volumeHolder)
	arrives := func(node string) {
		await.TaskOn(f, peer, "db", node)
		if got := f.Do(peer, "exec db.1 sh -c", "md5sum </data/file"); got != sum {
			t.Fatalf("the file on %s has the sum %s, want %s", node, got, sum)
		}
	}
	arrives("w1")

	// The first connection stalls after three quarters: only small packets pass, which keep it alive.
	fromSource := "iptables -A INPUT -p tcp --sport 7946 -s " + f.IP("w1")
	f.Inside(peer, fmt.Sprintf("%s -m connbytes --connbytes %d: --connbytes-dir reply --connbytes-mode bytes -m length --length 200: -j DROP; %[1]s",
		fromSource, size*3/4))
	received := func() int {
		n, _ := strconv.Atoi(strings.Fields(f.Inside(peer, "iptables -vxnL INPUT | tail -n 1"))[1])
		return n
	}
	f.Do(peer, "volume move --detach data "+peer)
	eventually(f, "most of the volume arrives", func() bool { return received() > size*2/3 })
	if move := lastTransfer(f, peer); move.Phase != cluster.TransferCopying {
		t.Fatalf("the move has not stalled: %+v", move)
	}
	f.Skep("machine", "kill", leader)
	arrives(peer)
	if n := received(); n < size || n > size*5/4 {
		t.Errorf("%d bytes came from the source, want about %d", n, size)
	}

	// Without a direct connection, the data goes through the leader.
	f.Inside("w1", "iptables -A OUTPUT -p tcp --dport 7946 -j REJECT --reject-with tcp-reset")
	f.Do(peer, "volume move data w1")
	arrives("w1")
}
