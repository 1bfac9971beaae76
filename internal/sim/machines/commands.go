package machines

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/docker/cli/cli/config"

	"github.com/skep-dev/skep/internal/client/cli"
	"github.com/skep-dev/skep/internal/commandtree"
	"github.com/skep-dev/skep/internal/version"
)

// PrepareSignals must be called before the first synctest bubble. docker/cli subscribes to signals, and the first
// subscription starts goroutines of Go's runtime, which must not belong to a bubble.
func PrepareSignals() {
	_, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	stop()
}

// isolateCommands hides the user's own contexts, logins and settings from the commands.
func (f *Fleet) isolateCommands() {
	for _, variable := range os.Environ() {
		if name := regexp.MustCompile(`^(DOCKER|COMPOSE)_\w+`).FindString(variable); name != "" {
			f.t.Setenv(name, "") // restores it after the test
			f.must(os.Unsetenv(name))
		}
	}
	config.SetDir(f.t.TempDir())
}

// realOnly matches the commands that cannot run in the simulation. Some change the real computer, and those that
// attach subscribe to all signals, which Go cannot deliver into a bubble.
var realOnly = regexp.MustCompile(
	`^(daemon|install|uninstall|migrate|dashboard|node add|service run|container run|(container )?(attach|start))\b`)

// Start starts skep or docker with more variables, which stay set until the test ends. The end of ctx sends SIGTERM to
// the command. wait returns its exit code.
func (f *Fleet) Start(ctx context.Context, env, args []string, stdout, stderr io.Writer) (wait func() int, err error) {
	name, args := filepath.Base(args[0]), args[1:]
	if line := strings.Join(args, " "); name != cli.NameSkep && name != cli.NameDocker || realOnly.MatchString(line) {
		return nil, fmt.Errorf("%s %s is not simulated: test it in test/hosts", name, line)
	}
	switch args[0] {
	case "machine":
		return func() int { return 0 }, f.machineCommand(args[1], args[2:])
	case "run":
		args = slices.Concat([]string{"run", "--sig-proxy=false"}, args[1:])
	}
	time.Sleep(startTime)
	var socket string
	for _, variable := range env {
		if key, value, _ := strings.Cut(variable, "="); key == "DOCKER_HOST" {
			socket = strings.TrimPrefix(value, "unix://")
		} else {
			f.t.Setenv(key, value)
		}
	}
	process, exit := context.WithCancel(context.Background())
	inv := commandtree.All(name)
	inv.Args, inv.Version = append([]string{"--host=unix://" + socket}, args...), version.Read().Version
	inv.Stdin, inv.Stdout, inv.Stderr, inv.Signals = http.NoBody, stdout, stderr, make(chan os.Signal, 1)
	inv.Network = &f.Network
	inv.Dial = func(ctx context.Context, _, _ string) (net.Conn, error) {
		conn, err := f.Dial(ctx, "unix", socket)
		if err == nil {
			context.AfterFunc(process, func() { conn.Close() })
		}
		return conn, err
	}
	code := make(chan int, 1)
	go func() {
		defer exit()
		defer context.AfterFunc(ctx, func() { inv.Signals <- syscall.SIGTERM })()
		code <- inv.Run(process)
	}()
	return func() int { return <-code }, nil
}

// startTime is how long a command takes to start. The swarm and earlier commands come to rest meanwhile. Two commands
// must not start at once, because cobra and docker/cli then write global variables.
const startTime = 20 * time.Millisecond
