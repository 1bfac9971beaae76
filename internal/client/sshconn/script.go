package sshconn

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/sanitize"
)

const (
	// marker is the line that separates the output of the login shell from that of a script.
	marker    = "skep-output-begins\n"
	maxOutput = 1 << 20
	sshFailed = 255 // exit code of ssh itself
)

// errNotRun means that a login ended before the marker.
var errNotRun = errors.New("the login did not run the command")

// Quote returns words as text for sh, csh and fish. For csh they must have no newline.
func Quote(words ...string) string {
	escape := strings.NewReplacer(`'`, `'\''`, `\`, `'\\'`, `!`, `'\!'`)
	quoted := make([]string, len(words))
	for i, w := range words {
		quoted[i] = "'" + escape.Replace(w) + "'"
	}
	return strings.Join(quoted, " ")
}

// commandLine returns one line for the login shell, which has sh print the marker and run a script with arguments.
func (l Login) commandLine(script string, args ...string) string {
	script = "echo " + marker + "set -- " + Quote(args...) + "\n" + script
	script = strings.NewReplacer(`\`, `\\`, "\n", `\n`).Replace(script)
	return Quote(slices.Concat(l.sudo, []string{"sh", "-c", `eval "$(printf %b "$1")"`, "skep", script})...)
}

// Output is the standard output of a login, without control characters.
type Output struct{ Shell, Script string }

// Run runs a script with sh. stdin may be nil.
func (l Login) Run(ctx context.Context, within time.Duration, stdin io.Reader, script string, args ...string) (Output, error) {
	ctx, cancel := withTimeout(ctx, within)
	defer cancel()
	cmd := exec.CommandContext(ctx, "ssh", append(l.args(), l.commandLine(script, args...))...)
	var stdout, stderr limitedBuffer
	cmd.Stdin, cmd.Stdout, cmd.Stderr, cmd.WaitDelay = strings.NewReader(l.password), &stdout, &stderr, time.Second
	if stdin != nil {
		cmd.Stdin = io.MultiReader(cmd.Stdin, stdin)
	}
	err := cmd.Run()
	before, after, ran := bytes.Cut(stdout.data, []byte(marker))
	out, reason := Output{printable(before), printable(after)}, printable(stderr.data)
	switch {
	case ctx.Err() != nil:
		return out, context.Cause(ctx)
	case cmd.ProcessState.ExitCode() == sshFailed:
		return out, fmt.Errorf("ssh failed: %s", cmp.Or(reason, "the connection was lost"))
	case !ran && l.sudo == nil:
		return out, fmt.Errorf("%w: %s", errNotRun, cmp.Or(strings.TrimSpace(out.Shell+"\n"+reason), cmd.ProcessState.String()))
	case err != nil && !errors.Is(err, exec.ErrWaitDelay): // ssh's control master may keep the pipes open
		return out, errors.New(cmp.Or(reason, err.Error()))
	}
	return out, nil
}

func printable(text []byte) string { return sanitize.Strip(strings.TrimSpace(string(text))) }

// limitedBuffer drops what follows the first maxOutput bytes.
type limitedBuffer struct{ data []byte }

func (b *limitedBuffer) Write(p []byte) (int, error) {
	b.data = append(b.data, p[:min(len(p), maxOutput-len(b.data))]...)
	return len(p), nil
}
