package stack

import (
	"cmp"
	"context"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/docker/cli/cli/command"
	configtypes "github.com/docker/cli/cli/config/types"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
)

// Job changes a stack for the leader. Its process must be in a container, with the commit in its working directory.
type Job struct {
	cluster.StackJob
	Docker  command.Cli
	Read    Reader
	Builder Builder
	Report  *cluster.JobReport // gets Unreachable, Obstacles and Survey
	// Missing has the absolute paths that the checkout could not get, each with the reason.
	Missing map[string]string
}

// RemoveStack removes the stack with its volumes.
func (j Job) RemoveStack(ctx context.Context) error {
	return removeFlags{volumes: true, detach: true, yes: true, keptVolumes: j.KeptVolumes}.removeWithVolumes(ctx, j.Docker, []string{j.Stack})
}

// Deploy submits the commit, and prints how the leader carries it out.
func (j Job) Deploy(ctx context.Context) error {
	err := j.deploy(rawapi.KeepConnections(ctx))
	if err != nil {
		j.Report.Unreachable, j.Report.Obstacles = revision.IsRegistryOutage(Message(err)), obstaclesOf(err)
	}
	return err
}

// deploy is `stack deploy --prune`. It accepts no risk, so the leader holds a commit that has one.
func (j Job) deploy(ctx context.Context) error {
	src := sourceFlags{reader: j.Read, resolve: resolveAlways, prune: true, missing: j.Missing, acceptedSeeds: j.AcceptedSeeds}
	run := runFlags{source: &src}
	src.findings, src.builds = &run.findings, buildFlags{builder: j.Builder, commit: j.Commit[:7], named: true}
	src.builds.rebuild = j.Rebuild
	defer run.flush(j.Docker.Err())
	if err := j.enterProject(ctx, &src); err != nil {
		return err
	}
	want, err := src.want(ctx, callerOf(j.Docker), j.Stack)
	if err != nil {
		if src.facts == nil { // the files could not be read, perhaps for this reason
			for _, file := range slices.Sorted(maps.Keys(j.Missing))[:min(len(j.Missing), 5)] {
				run.warn(j.Missing[file])
			}
		}
		return err
	}
	run.sendAuth = len(j.Docker.ConfigFile().GetAuthConfigs()) > 0
	return run.carryOut(ctx, j.Docker, func(ctx context.Context) (*Deployment, error) {
		return src.plan(ctx, callerOf(j.Docker), want)
	})
}

// enterProject changes to the project's folder, and gives src the files and variables of the commit. j.Path names a
// folder, or the files that -c takes, separated by commas.
func (j Job) enterProject(ctx context.Context, src *sourceFlags) error {
	src.Cloned, src.Environ = true, []string{"SKEP_COMMIT=" + j.Commit, "SKEP_BRANCH=" + j.Branch}
	paths := strings.Split(j.Path, ",")
	dir := filepath.Clean(paths[0])
	if info, err := os.Stat(dir); err != nil {
		return errs.NotFoundf("the commit has no file or folder %s", dir)
	} else if !info.IsDir() || len(paths) > 1 {
		for _, file := range paths {
			file, _ = filepath.Abs(file) // the working directory exists
			src.Files = append(src.Files, file)
		}
		dir = filepath.Dir(dir)
	}
	if err := cmp.Or(os.Chdir(dir), j.logIn(ctx)); err != nil {
		return err
	}
	cwd, _ := os.Getwd()
	src.Environ = append(src.Environ, "PWD="+cwd)
	return nil
}

// checkMissing returns an error if a build, a mount or the stack itself uses a path that the checkout could not get.
func (f *sourceFlags) checkMissing(want *compose.Stack) error {
	if len(f.missing) == 0 {
		return nil
	}
	missing, used := slices.Sorted(maps.Keys(f.missing)), slices.Clone(want.Inputs)
	for _, p := range want.Paths {
		needsContent := p.Mode != compose.AsVolume && p.Mode != compose.OnNode // those two modes upload nothing
		if p.OfProject() && needsContent {
			used = append(used, p.Source)
		}
	}
	for _, s := range want.Services {
		if b := s.Build; b != nil {
			included, _ := f.builds.builder.Includes(b, missing) // the build reports a bad context
			used = append(append(used, included...), cmp.Or(b.Dockerfile, filepath.Join(b.Context, "Dockerfile")))
			for _, named := range b.Contexts {
				_, dir, _ := strings.Cut(named, "=")
				used = append(used, dir)
			}
		}
	}
	for _, file := range used {
		if target, err := filepath.EvalSymlinks(file); err == nil {
			file = target
		}
		for _, lost := range missing {
			withinLost, containsLost := strings.HasPrefix(file+"/", lost+"/"), strings.HasPrefix(lost, file+"/")
			if withinLost || containsLost {
				return errs.Invalidf("%s", f.missing[lost])
			}
		}
	}
	return nil
}

// logIn gives the client the stack's logins for registries.
func (j Job) logIn(ctx context.Context) error {
	stored, err := readStored(ctx, j.Docker.Client(), j.Stack)
	for server, login := range stored.Logins {
		user, password, _ := strings.Cut(string(login), ":")
		j.Docker.ConfigFile().GetAuthConfigs()[loginKey(server)] = configtypes.AuthConfig{Username: user, Password: password, ServerAddress: server}
	}
	return err
}
