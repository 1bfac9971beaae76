package hostport

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/node/network/namespace"
)

// Limits on the file descriptors that Owners reads, of all processes and of one.
const (
	maxDescriptors     = 1 << 17
	maxDescriptorsEach = 1 << 12
)

// Owners returns the programs that use ports, with their process ids. A port may be missing: the search is
// limited, because any user can open many descriptors.
func (t *Table) Owners(ports []Key) map[Key]string {
	if len(ports) == 0 {
		return nil
	}
	sockets := map[string]Key{}
	err := namespace.Do(t.ns, func() error {
		for _, proto := range []uint8{unix.IPPROTO_TCP, unix.IPPROTO_UDP} {
			for _, file := range []string{protocolName(proto), protocolName(proto) + "6"} {
				f, err := os.Open("/proc/thread-self/net/" + file)
				if err != nil {
					continue // no IPv6
				}
				socketsOn(f, proto, ports, sockets)
				_ = f.Close()
			}
		}
		return nil
	})
	if err != nil || len(sockets) == 0 {
		return nil
	}
	out, budget := map[Key]string{}, maxDescriptors
	procs, _ := os.ReadDir("/proc")
	for _, proc := range procs {
		if _, err := strconv.Atoi(proc.Name()); err != nil || budget <= 0 || len(out) == len(ports) {
			continue
		}
		links := descriptors("/proc/"+proc.Name(), min(budget, maxDescriptorsEach))
		budget -= len(links)
		for _, to := range links {
			if p, ok := sockets[to]; ok && out[p] == "" {
				comm, _ := os.ReadFile("/proc/" + proc.Name() + "/comm")
				out[p] = fmt.Sprintf("%s (pid %s)", strings.TrimSpace(string(comm)), proc.Name())
			}
		}
	}
	return out
}

// descriptors returns the links of the first descriptors of a process.
func descriptors(proc string, limit int) (links []string) {
	dir, err := os.Open(proc + "/fd")
	if err != nil {
		return nil // it has ended
	}
	defer dir.Close()
	names, _ := dir.Readdirnames(limit)
	for _, fd := range names {
		to, _ := os.Readlink(proc + "/fd/" + fd)
		links = append(links, to)
	}
	return links
}

// socketsOn adds the sockets of a /proc/net table that are bound to one of the
// ports, as their links in /proc/PID/fd read.
func socketsOn(table io.Reader, proto uint8, ports []Key, sockets map[string]Key) {
	want := map[string]Key{}
	for _, p := range ports {
		if p.Proto == proto {
			want[fmt.Sprintf("%04X", p.Port)] = p
		}
	}
	lines := bufio.NewScanner(table)
	for lines.Scan() {
		f := strings.Fields(lines.Text())
		const local, state, inode, listen = 1, 3, 9, "0A"
		if len(f) <= inode || proto == unix.IPPROTO_TCP && f[state] != listen {
			continue
		}
		if p, ok := want[f[local][strings.LastIndexByte(f[local], ':')+1:]]; ok {
			sockets["socket:["+f[inode]+"]"] = p
		}
	}
}
