package machine

import (
	"bufio"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// cgroupMounts returns the mounted cgroup hierarchies: one per controller on v1,
// the unified one on v2.
func cgroupMounts() ([]string, error) {
	f, err := os.Open("/proc/self/mounts")
	if err != nil {
		return nil, err
	}
	defer f.Close()
	var dirs []string
	for sc := bufio.NewScanner(f); sc.Scan(); {
		p := strings.Fields(sc.Text())
		if len(p) > 2 && (p[2] == "cgroup" || p[2] == "cgroup2") {
			dirs = append(dirs, p[1])
		}
	}
	return dirs, nil
}

// cgroup returns the path of the machine's cgroup in every hierarchy. The daemon is in its child
// "daemon", and containers are in its child "containers".
func (f *Fleet) cgroup(m *Machine) string { return "/" + f.Bridge + "/" + m.Name }

// enterCgroup moves this process to the daemon's cgroup in every hierarchy.
func enterCgroup(path string) error {
	dirs, err := cgroupMounts()
	if err != nil {
		return err
	}
	for _, d := range dirs {
		group := filepath.Join(d, path, "daemon")
		if err := os.MkdirAll(group, 0o755); err != nil {
			return err
		}
		inheritCpuset(d, filepath.Join(path, "daemon"))
		// The pid 0 stands for the writing process.
		if err := os.WriteFile(filepath.Join(group, "cgroup.procs"), []byte("0"), 0o644); err != nil {
			return fmt.Errorf("cgroup %s: %w", group, err)
		}
	}
	return nil
}

// inheritCpuset copies the settings of cpuset to child groups. On cgroup v1, a new group accepts no
// processes until it has CPUs and memory nodes.
func inheritCpuset(mount, path string) {
	dir := mount
	for part := range strings.SplitSeq(strings.Trim(path, "/"), "/") {
		child := filepath.Join(dir, part)
		for _, file := range []string{"cpuset.cpus", "cpuset.mems"} {
			if b, err := os.ReadFile(filepath.Join(dir, file)); err == nil {
				os.WriteFile(filepath.Join(child, file), b, 0o644)
			}
		}
		dir = child
	}
}

// groups returns the machine's cgroups of every hierarchy, children first.
func groups(path string) ([]string, error) {
	dirs, err := cgroupMounts()
	if err != nil {
		return nil, err
	}
	var all []string
	for _, d := range dirs {
		var inMount []string
		filepath.WalkDir(filepath.Join(d, path), func(p string, e fs.DirEntry, err error) error {
			if err == nil && e.IsDir() {
				inMount = append(inMount, p)
			}
			return nil
		})
		slices.Reverse(inMount)
		all = append(all, inMount...)
	}
	return all, nil
}

// thaw resumes the processes of paused containers. On cgroup v1, a frozen process ignores even
// SIGKILL.
func thaw(path string) error {
	all, err := groups(path)
	for _, g := range all {
		thawGroup(g)
	}
	return err
}

func thawGroup(group string) {
	// Only groups of the v1 freezer have the file.
	if f, err := os.OpenFile(filepath.Join(group, "freezer.state"), os.O_WRONLY, 0); err == nil {
		f.WriteString("THAWED") // the root of the hierarchy refuses, and is never frozen
		f.Close()
	}
}

// removeCgroups kills the processes in the machine's cgroups and removes the cgroups.
func removeCgroups(path string) error {
	removeErr := removeGroups(path)
	for end := time.Now().Add(busyTime); removeErr != nil && time.Now().Before(end); removeErr = removeGroups(path) {
		pause()
	}
	dirs, err := cgroupMounts()
	for _, d := range dirs {
		os.Remove(filepath.Dir(filepath.Join(d, path))) // the fleet's cgroup, if it is empty
	}
	return errors.Join(removeErr, err)
}

// busyTime is how long to wait for killed processes to end. On a busy host this takes a while.
const busyTime = 30 * time.Second

// removeGroups is one attempt of removeCgroups. It lists the groups again, because a process may create more until
// it has ended.
func removeGroups(path string) error {
	all, err := groups(path)
	errs := []error{err}
	for _, g := range all {
		for _, pid := range pids(g) {
			syscall.Kill(pid, syscall.SIGKILL)
		}
		thawGroup(g)
		if err := os.Remove(g); !errors.Is(err, os.ErrNotExist) {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

func pids(group string) (all []int) {
	b, _ := os.ReadFile(filepath.Join(group, "cgroup.procs"))
	for _, f := range strings.Fields(string(b)) {
		if n, err := strconv.Atoi(f); err == nil && n > 0 {
			all = append(all, n)
		}
	}
	return all
}

// memory returns the memory of the machine's daemon and containers in bytes: anonymous and kernel
// memory, without page cache. ok is false if the kernel does not count it.
func (f *Fleet) memory(m *Machine) (bytes int64, ok bool) {
	dirs, err := cgroupMounts()
	if err != nil {
		return 0, false
	}
	for _, d := range dirs {
		group := filepath.Join(d, f.cgroup(m))
		stat, err := os.ReadFile(filepath.Join(group, "memory.stat"))
		if err != nil {
			continue
		}
		v := map[string]int64{}
		for line := range strings.SplitSeq(string(stat), "\n") {
			if k, n, found := strings.Cut(line, " "); found {
				v[k], _ = strconv.ParseInt(n, 10, 64)
			}
		}
		if anon, v2 := v["anon"]; v2 {
			return anon + v["kernel"], true
		}
		if rss, v1 := v["total_rss"]; v1 {
			b, _ := os.ReadFile(filepath.Join(group, "memory.kmem.usage_in_bytes"))
			kernel, _ := strconv.ParseInt(strings.TrimSpace(string(b)), 10, 64)
			return rss + kernel, true
		}
	}
	return 0, false
}
