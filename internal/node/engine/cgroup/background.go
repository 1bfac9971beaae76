package cgroup

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"syscall"
)

// backgroundWeights are a tenth of the default weights, by controller and file. A kernel has only some of the files: those
// of its version of cgroups and of its I/O schedulers.
var backgroundWeights = map[string]map[string]string{
	"cpu":   {"cpu.weight": "10", "cpu.shares": "102"},
	"blkio": {"io.weight": "10", "io.bfq.weight": "10", "blkio.weight": "50", "blkio.bfq.weight": "10"},
}

// AddBackground creates the cgroup with a low weight for CPU and I/O, and moves a process into it. With cgroup v2 it
// enables no controller: runc has done that if there is a container among the siblings.
func (g Cgroup) AddBackground(pid int) (err error) {
	for controller, weights := range backgroundWeights {
		if _, err := os.Stat(Cgroup{root: g.root, unified: g.unified}.name(controller, "cgroup.procs")); err != nil {
			continue // the hierarchy is not mounted
		}
		procs := g.name(controller, "cgroup.procs")
		if err := os.MkdirAll(filepath.Dir(procs), 0o755); err != nil {
			return err
		}
		for file, weight := range weights {
			_ = os.WriteFile(g.name(controller, file), []byte(weight), 0) // see backgroundWeights
		}
		if moveErr := os.WriteFile(procs, []byte(strconv.Itoa(pid)), 0); !errors.Is(moveErr, syscall.ESRCH) {
			err = errors.Join(err, moveErr)
		}
	}
	return err
}
