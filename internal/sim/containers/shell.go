package containers

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/moby/moby/api/types/mount"
	"mvdan.cc/sh/v3/expand"
	"mvdan.cc/sh/v3/interp"
	"mvdan.cc/sh/v3/syntax"

	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/node/engine/spec"
	"github.com/skep-dev/skep/internal/specs/days"
)

var programs = []string{"sh", "sleep", "cat", "touch", "rm", "mkdir", webserverProgram, gatewayProgram}

// isProgram reports whether containers have a program: a builtin of the shell, or one that box.program implements.
func isProgram(name string) bool {
	return interp.IsBuiltin(name) || slices.Contains(programs, name)
}

// run runs a command in the container and returns its exit code. It starts no process.
func (b *box) run(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	conf := b.View().Config
	env := expand.ListEnviron(append([]string{"HOSTNAME=" + conf.Hostname}, conf.Env...)...)
	out, errOut := &lineBuffer{to: stdout}, &lineBuffer{to: stderr}
	err := b.shell(ctx, interp.HandlerContext{Env: env, Stdout: out, Stderr: errOut}, `"$@"`, args...)
	err = cmp.Or(context.Cause(ctx), err, out.flush(), errOut.flush())
	if status, ok := errors.AsType[interp.ExitStatus](err); ok || err == nil {
		return int(status)
	}
	fmt.Fprintln(stderr, err)
	return 1
}

// shell interprets a script with the variables and streams of its parent.
func (b *box) shell(ctx context.Context, parent interp.HandlerContext, script string, args ...string) error {
	file, err := syntax.NewParser().Parse(strings.NewReader(script), "sh")
	if err != nil {
		return err
	}
	runner, err := interp.New(
		interp.Env(parent.Env), interp.Dir("/"), interp.StdIO(nil, parent.Stdout, parent.Stderr),
		interp.Params(append([]string{"--"}, args...)...),
		interp.ExecHandlers(func(interp.ExecHandlerFunc) interp.ExecHandlerFunc { return b.exec }),
		interp.OpenHandler(func(_ context.Context, name string, flag int, mode fs.FileMode) (io.ReadWriteCloser, error) {
			return os.OpenFile(b.path(name, flag != os.O_RDONLY), flag, mode)
		}),
		interp.StatHandler(func(_ context.Context, name string, _ bool) (fs.FileInfo, error) {
			return os.Stat(b.path(name, false /* write */))
		}),
		interp.ReadDirHandler2(func(_ context.Context, name string) ([]fs.DirEntry, error) {
			return os.ReadDir(b.path(name, false /* write */))
		}),
	)
	if err != nil {
		return err
	}
	return runner.Run(ctx, file)
}

// exec runs a program for the shell. As with a process, an error becomes a message and the exit code 1.
func (b *box) exec(ctx context.Context, args []string) error {
	parent := interp.HandlerCtx(ctx)
	err := b.program(ctx, parent, args[0], args[1:])
	if _, exited := errors.AsType[interp.ExitStatus](err); err == nil || exited || ctx.Err() != nil {
		return err
	}
	fmt.Fprintf(parent.Stderr, "%s: %v\n", args[0], err)
	return interp.ExitStatus(1)
}

// program implements the programs that containers have beside the shell's builtins.
func (b *box) program(ctx context.Context, parent interp.HandlerContext, name string, args []string) error {
	switch {
	case name == "sh" && len(args) == 0: // it reads no input
		return nil
	case name == "sh" && len(args) == 2 && args[0] == "-c":
		return b.shell(ctx, parent, args[1])
	case name == webserverProgram:
		return b.runWebserver(ctx, parent, args)
	case name == gatewayProgram:
		return b.runGateway(ctx, parent)
	case len(args) != 1: // the other programs take exactly one argument
	case name == "sleep":
		d, err := days.ParseDuration(args[0])
		if err != nil {
			d, err = time.ParseDuration(args[0] + "s")
		}
		return cmp.Or(err, poll.Sleep(ctx, d))
	case name == "cat":
		text, err := os.ReadFile(b.path(args[0], false /* write */))
		if err == nil {
			_, err = parent.Stdout.Write(text)
		}
		return err
	case name == "touch":
		return b.shell(ctx, parent, `: >>"$1"`, args...)
	case name == "mkdir":
		return os.MkdirAll(b.path(args[0], true /* write */), 0o700)
	case name == "rm":
		return os.Remove(b.path(args[0], true /* write */))
	}
	return fmt.Errorf("not simulated with the arguments %q", args)
}

// path returns where a file of the container is on this computer. A write outside of volumes goes to the container's
// root directory, because the source of a bind mount could be any directory of this computer.
func (b *box) path(name string, write bool) string {
	name = b.follow(filepath.Join("/", name))
	path, depth := filepath.Join(b.root, name), 0
	for _, m := range b.View().Mounts {
		rest, below := strings.CutPrefix(name+"/", m.Destination+"/")
		usesSource := m.Type == mount.TypeVolume || m.Type != mount.TypeTmpfs && !write
		if below && len(m.Destination) > depth && usesSource { // the innermost mount wins
			path, depth = filepath.Join(m.Source, spec.Subpath(m), rest), len(m.Destination)
		}
	}
	return path
}

// lineBuffer passes on whole lines, because the interpreter writes each word by itself.
type lineBuffer struct {
	to   io.Writer
	mu   sync.Mutex
	rest []byte
}

func (l *lineBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	l.rest = append(l.rest, p...)
	l.mu.Unlock()
	if bytes.HasSuffix(p, []byte("\n")) {
		return len(p), l.flush()
	}
	return len(p), nil
}

func (l *lineBuffer) flush() (err error) {
	l.mu.Lock()
	text := l.rest
	l.rest = nil
	l.mu.Unlock()
	if len(text) > 0 {
		_, err = l.to.Write(text)
	}
	return err
}
