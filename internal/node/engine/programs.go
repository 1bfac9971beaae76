package engine

import (
	"path/filepath"
	"slices"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/engine/spec"
	"github.com/skep-dev/skep/internal/node/runtime"
)

// Programs returns the programs that run containers.
func (e *Engine) Programs() runtime.Programs { return e.programs }

func (e *Engine) programsDir() string { return filepath.Join(e.cfg.DataRoot, "runtime") }

// unpackPrograms writes the embedded programs to disk. If this build lacks some, it logs that the host's are used
// instead.
func (e *Engine) unpackPrograms() (err error) {
	if e.programs, err = runtime.Unpack(e.programsDir()); err != nil {
		return err
	}
	p := e.programs
	if e.cfg.Host.Users.Remapped() && !p.MapsUsers() {
		return errs.Invalidf("--userns-remap: %s has version %s, which cannot map the owners of files; a newer runc can, or a released skep, which has one inside", p.Runc, p.RuncVersion)
	}
	if len(p.Missing) > 0 {
		e.deps.log.Info("this build embeds not all programs that containers run with; the host's runc and tini and skep itself are used, and containers start slower",
			"missing", p.Missing, "runc", p.Runc, "runc-version", p.RuncVersion, "init-version", p.InitVersion)
	}
	if p.Init == "" {
		e.deps.log.Warn("containers with --init are refused", "err", spec.ErrNoInit)
	}
	return nil
}

// sweepPrograms removes the programs of earlier versions that no shim uses.
func (e *Engine) sweepPrograms() {
	used := append(e.deps.shims.Programs(), e.programs.Shim)
	if slices.Contains(used, "") { // the program of a shim from an early version is unknown
		return
	}
	if err := runtime.Sweep(e.programsDir(), used); err != nil {
		e.deps.log.Warn("programs of earlier builds stay on the disk", "err", err)
	}
}
