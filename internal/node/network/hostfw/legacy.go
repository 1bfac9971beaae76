package hostfw

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/vishvananda/netns"

	"github.com/skep-dev/skep/internal/node/network/namespace"
	"github.com/skep-dev/skep/internal/node/network/nft"
)

const (
	// legacyInterval is how often legacy rules are checked: the kernel sends no events for them.
	legacyInterval = 30 * time.Second
	legacyTimeout  = 10 * time.Second
)

// legacy is the older kernel interface of iptables, which some hosts still use.
// nftables does not see its rules, and only iptables-legacy can change them safely.
type legacy struct {
	ns    netns.NsHandle
	f     nft.Family
	chain string
	input bool // see iptables
	log   *slog.Logger

	links   []string // the argument of the last accept that succeeded
	checked time.Time
}

// accept accepts the traffic of interfaces in the legacy FORWARD chain, if that has rules.
func (l *legacy) accept(ctx context.Context, links []string) error {
	if slices.Equal(links, l.links) && time.Since(l.checked) < legacyInterval {
		return nil
	}
	used, err := l.hasFilterTable()
	if err == nil && used {
		ctx, cancel := context.WithTimeout(ctx, legacyTimeout)
		defer cancel()
		err = l.change(ctx, links)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", l.command(), err)
	}
	l.links, l.checked = slices.Clone(links), time.Now()
	return nil
}

func (l *legacy) command() string { return command(l.f) + "-legacy" }

// hasFilterTable reports whether the legacy filter table exists. Listing it with iptables-legacy would
// create it.
func (l *legacy) hasFilterTable() (used bool, err error) {
	err = namespace.Do(l.ns, func() error {
		file := "ip_tables_names"
		if l.f == nft.IP6 {
			file = "ip6_tables_names"
		}
		names, err := os.ReadFile("/proc/thread-self/net/" + file)
		used = slices.Contains(strings.Fields(string(names)), "filter")
		if errors.Is(err, os.ErrNotExist) { // the module is not loaded
			return nil
		}
		return err
	})
	return used, err
}

// change does for iptables-legacy what iptables.accept does: it writes skep's chain and the jump to it, or removes both
// if they are not needed.
func (l *legacy) change(ctx context.Context, links []string) error {
	out, err := l.run(ctx, "", l.command(), "-w", "5", "-S")
	if err != nil {
		return err
	}
	have := strings.Split(strings.TrimSpace(out), "\n")
	base := baseChain(l.input)
	want, jump := l.rules(links, slices.Contains(have, "-N "+userChain)), "-A "+base+" -m comment --comment "+comment+" -j "+l.chain
	var ours, others []string
	for _, rule := range have {
		switch {
		case strings.HasPrefix(rule, "-A "+l.chain+" "):
			ours = append(ours, rule)
		case rule != jump && (strings.HasPrefix(rule, "-A "+base+" ") || rule == "-P "+base+" DROP"):
			others = append(others, rule)
		}
	}
	hasJump, hasChain := slices.Contains(have, jump), slices.Contains(have, "-N "+l.chain)
	script := "*filter\n"
	switch {
	case len(links) == 0 || len(others) == 0: // nothing to accept, or the base chain accepts everything anyway
		if !hasChain {
			return nil
		}
		if hasJump {
			script += strings.Replace(jump, "-A", "-D", 1) + "\n"
		}
		script += "-F " + l.chain + "\n-X " + l.chain + "\n"
	case hasJump && slices.Equal(ours, want):
		return nil
	default:
		script += ":" + l.chain + " - [0:0]\n" + strings.Join(want, "\n") + "\n" // empties the chain first
		if !hasJump {
			script += strings.Replace(jump, "-A "+base, "-I "+base+" 1", 1) + "\n"
		}
		l.log.Info("accepting container traffic in the "+base+" chain", "command", l.command(), "chain", l.chain, "links", links)
	}
	_, err = l.run(ctx, script+"COMMIT\n", l.command()+"-restore", "-w", "5", "--noflush")
	return err
}

// rules returns the rules of our chain, as iptables lists them.
func (l *legacy) rules(links []string, hasUserChain bool) []string {
	var out []string
	mark := " -m comment --comment " + comment
	if l.input {
		for _, port := range links {
			if isInterface(port) {
				out = append(out, "-A "+l.chain+" -i "+port+mark+" -j ACCEPT")
				continue
			}
			number, proto, _ := strings.Cut(port, "/")
			out = append(out, fmt.Sprintf("-A %s -p %s -m %[2]s --dport %s%s -j ACCEPT", l.chain, proto, number, mark))
		}
		return out
	}
	if hasUserChain {
		out = append(out, "-A "+l.chain+mark+" -j "+userChain)
	}
	for _, link := range links {
		link = strings.Replace(link, "*", "+", 1)
		out = append(out, "-A "+l.chain+" -i "+link+mark+" -j ACCEPT", "-A "+l.chain+" -o "+link+mark+" -j ACCEPT")
	}
	return out
}

// run runs a command in the host's network namespace.
func (l *legacy) run(ctx context.Context, stdin, name string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Stdin = strings.NewReader(stdin)
	var out, stderr strings.Builder
	cmd.Stdout, cmd.Stderr = &out, &stderr
	// The child is in the namespace of the thread that starts it.
	err := namespace.Do(l.ns, cmd.Start)
	if err == nil {
		err = cmd.Wait()
	}
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", name, err, strings.TrimSpace(stderr.String()))
	}
	return out.String(), nil
}
