package engine

import (
	"cmp"
	"context"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/engine/cgroup"
	"github.com/skep-dev/skep/internal/node/engine/record"
)

// Stats returns one sample of a container's use of resources. It is empty if the container does not
// run.
func (e *Engine) Stats(ctx context.Context, ref string) (container.StatsResponse, error) {
	c, err := e.find(ref)
	if err != nil {
		return container.StatsResponse{}, err
	}
	rec := c.View()
	s := container.StatsResponse{ID: rec.ID, Name: "/" + rec.Name, OSType: "linux"}
	if !rec.State.Running() {
		return s, nil
	}
	s.Read = time.Now()
	e.deps.bundles.Cgroup(rec).Stats(&s)
	if memory := uint64(e.deps.spec.Host.Memory); s.MemoryStats.Limit == 0 || s.MemoryStats.Limit > memory {
		s.MemoryStats.Limit = memory
	}
	if !rec.HostConfig.NetworkMode.IsHost() {
		s.Networks = cgroup.Networks(rec.State.Pid)
	}
	return s, nil
}

// Top lists a container's processes as ps does, with ps's arguments.
func (e *Engine) Top(ctx context.Context, ref, args string) (container.TopResponse, error) {
	c, err := e.find(ref)
	if err != nil {
		return container.TopResponse{}, err
	}
	rec := c.View()
	if !rec.State.Running() {
		return container.TopResponse{}, record.NotRunning(c.ID)
	}
	if args == "" {
		args = "-ef"
	}
	fields := strings.Fields(args)
	if slices.ContainsFunc(fields, func(a string) bool { return strings.ContainsAny(a, ";|&$`") }) {
		return container.TopResponse{}, errs.Invalidf("ps arguments %q", args)
	}
	out, err := exec.CommandContext(ctx, "ps", fields...).CombinedOutput()
	if err != nil {
		first, _, _ := strings.Cut(strings.TrimSpace(string(out)), "\n")
		return container.TopResponse{}, errs.Invalidf("ps: %s", cmp.Or(first, err.Error()))
	}
	pids := e.deps.bundles.Cgroup(rec).Processes()
	e.deps.publish(rec, "top", nil)
	return topOf(string(out), pids)
}

// topOf returns the lines of ps's output whose PID is one of pids.
func topOf(out string, pids map[string]bool) (container.TopResponse, error) {
	rows := strings.Split(strings.TrimRight(out, "\n"), "\n")
	resp := container.TopResponse{Titles: strings.Fields(rows[0]), Processes: [][]string{}}
	pidColumn := slices.Index(resp.Titles, "PID")
	if pidColumn < 0 {
		return resp, errs.Invalidf("Couldn't find PID field in ps output")
	}
	for _, row := range rows[1:] {
		f := strings.Fields(row)
		if len(f) <= pidColumn || !pids[f[pidColumn]] {
			continue
		}
		last := len(resp.Titles) - 1
		if len(f) > last+1 {
			f = append(f[:last:last], strings.Join(f[last:], " ")) // the command has spaces
		}
		resp.Processes = append(resp.Processes, f)
	}
	return resp, nil
}
