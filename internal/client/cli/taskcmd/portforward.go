package taskcmd

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"time"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/common"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/sanitize"
)

// PortForwardCommand returns `skep port-forward`.
func PortForwardCommand(docker command.Cli) *cobra.Command {
	address := "127.0.0.1"
	cmd := &cobra.Command{
		Use:   "port-forward [OPTIONS] SERVICE|TASK|CONTAINER [LOCAL:]REMOTE...",
		Short: "Forward ports of this machine to a task or container",
		Long: `Listen on ports of this machine and forward each connection to a TCP port inside a
container, whether it is published or not, and also if the program listens only on
the container's localhost. On a manager this works for tasks on all nodes.

For a service, one running task gets all connections. If it ends, another one takes over.
"8080:80" forwards local port 8080 to port 80, "80" uses the same port for both, and
":80" lets the system choose the local port.`,
		Example: "skep port-forward web 8080:80\nskep port-forward db.1 5432",
		Args:    dockercli.RequiresMinArgs(2), ValidArgsFunction: cobra.NoFileCompletions, DisableFlagsInUseLine: true,
		RunE: func(cmd *cobra.Command, args []string) error {
			f := &portForward{docker: docker, target: args[0]}
			return f.run(cmd.Context(), address, args[1:])
		},
	}
	cmd.Flags().StringVar(&address, "address", address, "Local address to listen on")
	return cmd
}

// A connection waits up to nextTaskWait for the next task, and looks for it at intervals of nextTaskInterval.
const (
	nextTaskWait     = 20 * time.Second
	nextTaskInterval = 250 * time.Millisecond
)

// portForward forwards connections to a container of the target.
type portForward struct {
	docker command.Cli
	target string

	mu      sync.Mutex // guards the fields below, and orders the messages
	service string     // id, if the target is a service
	task    swarm.Task // of the service, which gets the connections
}

// run forwards ports until ctx ends.
func (f *portForward) run(ctx context.Context, address string, ports []string) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if err := f.resolve(ctx); err != nil {
		return err
	}
	type forwarded struct {
		net.Listener
		port string
	}
	var all []forwarded
	defer func() {
		for _, l := range all {
			l.Close()
		}
	}()
	for _, p := range ports {
		local, remote, err := parsePorts(p)
		if err != nil {
			return err
		}
		l, err := new(net.ListenConfig).Listen(ctx, "tcp", net.JoinHostPort(address, local))
		if err != nil {
			return err
		}
		all = append(all, forwarded{l, remote})
	}
	failed := make(chan error, len(all))
	for _, l := range all {
		fmt.Fprintf(f.docker.Out(), "Forwarding %s to port %s of %s\n", l.Addr(), l.port, f.name())
		go func() {
			for {
				c, err := l.Accept()
				if err != nil {
					failed <- err
					return
				}
				go f.serve(ctx, c, l.port)
			}
		}()
	}
	select {
	case err := <-failed:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// parsePorts parses [LOCAL:]REMOTE. The local port 0 lets the system choose one.
func parsePorts(text string) (local, remote string, err error) {
	local, remote, hasLocal := strings.Cut(text, ":")
	if !hasLocal {
		remote = local
	}
	local = cmp.Or(local, "0")
	to, err := strconv.ParseUint(remote, 10, 16)
	if err == nil {
		_, err = strconv.ParseUint(local, 10, 16)
	}
	if err != nil || to == 0 {
		return "", "", fmt.Errorf("invalid port %q: use [LOCAL:]REMOTE, such as 8080:80", text)
	}
	return local, remote, nil
}

// resolve finds out whether the target is a service, and then chooses a task. It returns an error if the target
// does not exist.
func (f *portForward) resolve(ctx context.Context) error {
	api := f.docker.Client()
	s, err := api.ServiceInspect(ctx, f.target, client.ServiceInspectOptions{})
	// Unless the target is the name of a service, a task or container comes first: the id of a service may begin with
	// the name of a container.
	if err != nil || s.Service.Spec.Name != f.target {
		if _, taskErr := api.TaskInspect(ctx, f.target, client.TaskInspectOptions{}); taskErr == nil {
			return nil
		}
		if _, containerErr := api.ContainerInspect(ctx, f.target, client.ContainerInspectOptions{}); containerErr == nil || err != nil {
			return containerErr
		}
	}
	f.service = s.Service.ID
	return f.choose(ctx, "")
}

// choose chooses a running task of the service, if possible not the one with the id avoid. The caller holds mu, or is
// the only goroutine.
func (f *portForward) choose(ctx context.Context, avoid string) error {
	list, err := f.docker.Client().TaskList(ctx, client.TaskListOptions{
		Filters: make(client.Filters).Add("service", f.service).Add("desired-state", "running"),
	})
	if err != nil {
		return err
	}
	var found *swarm.Task
	for i, t := range list.Items {
		if t.Status.State == swarm.TaskStateRunning && (found == nil || found.ID == avoid) {
			found = &list.Items[i]
		}
	}
	if found == nil {
		return fmt.Errorf("service %s has no running task", f.target)
	}
	f.task = *found
	return nil
}

// name returns the name of what gets the connections.
func (f *portForward) name() string {
	if f.service == "" {
		return f.target
	}
	place := strconv.Itoa(f.task.Slot)
	if f.task.Slot == 0 {
		place = f.task.NodeID
	}
	return fmt.Sprintf("%s.%s (task %.12s)", f.target, place, f.task.ID)
}

// serve forwards one connection.
func (f *portForward) serve(ctx context.Context, local net.Conn, port string) {
	defer local.Close()
	remote, in, err := f.connect(ctx, port)
	if err != nil {
		if ctx.Err() == nil {
			f.mu.Lock()
			fmt.Fprintln(f.docker.Err(), sanitize.Text(sanitize.WithoutRPC(err.Error())))
			f.mu.Unlock()
		}
		return
	}
	defer remote.Close()
	stop := context.AfterFunc(ctx, func() { remote.Close(); local.Close() })
	defer stop()
	sent := make(chan struct{})
	go func() {
		defer close(sent)
		io.Copy(remote, local)
		closeWrite(remote)
	}()
	if _, err := io.Copy(local, in); err != nil {
		return
	}
	closeWrite(local)
	<-sent
}

func closeWrite(c net.Conn) {
	if cw, ok := c.(interface{ CloseWrite() error }); ok {
		cw.CloseWrite()
	}
}

// connect connects to the port. If the task or its node is lost, it waits for the next task.
func (f *portForward) connect(ctx context.Context, port string) (net.Conn, io.Reader, error) {
	ctx, cancel := context.WithTimeout(ctx, nextTaskWait)
	defer cancel()
	for {
		f.mu.Lock()
		to, task := f.target, f.task.ID
		f.mu.Unlock()
		conn, in, err := f.dial(ctx, cmp.Or(task, to), port)
		if err == nil || !errors.As(err, new(endedError)) {
			return conn, in, err
		}
		if task != "" {
			f.replaceTask(ctx, task)
		}
		if poll.Sleep(ctx, nextTaskInterval) != nil {
			return nil, nil, err
		}
	}
}

// replaceTask chooses another task of the service than the given one, unless another connection has done so.
func (f *portForward) replaceTask(ctx context.Context, task string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.task.ID == task && f.choose(ctx, task) == nil && f.task.ID != task {
		fmt.Fprintf(f.docker.Out(), "Forwarding to %s now\n", f.name())
	}
}

// endedError is the daemon's error for a container that does not run, or whose node cannot be reached.
type endedError struct{ error }

// dial connects to a port of one container.
func (f *portForward) dial(ctx context.Context, ref, port string) (net.Conn, io.Reader, error) {
	conn, err := f.docker.Client().Dialer()(ctx)
	if err != nil {
		return nil, nil, err
	}
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	defer stop()
	path := "/v" + f.docker.CurrentVersion() + "/skep/containers/" + url.PathEscape(ref) + "/connect?port=" + port
	req, err := http.NewRequest(http.MethodPost, "http://skep"+path, http.NoBody)
	if err != nil {
		return nil, nil, errors.Join(err, conn.Close())
	}
	req.Header.Set("Connection", "Upgrade")
	req.Header.Set("Upgrade", "tcp")
	in := bufio.NewReader(conn)
	err = req.Write(conn)
	var resp *http.Response
	if err == nil {
		resp, err = http.ReadResponse(in, req)
	}
	if err == nil && resp.StatusCode == http.StatusSwitchingProtocols {
		return conn, in, nil
	}
	defer conn.Close()
	if err != nil {
		return nil, nil, err
	}
	answer := common.ErrorResponse{}
	raw, err := io.ReadAll(io.LimitReader(resp.Body, rawapi.MaxMessage))
	if err != nil || json.Unmarshal(raw, &answer) != nil || answer.Message == "" {
		answer.Message = resp.Status
	}
	err = errors.New(answer.Message)
	switch resp.StatusCode {
	case http.StatusNotFound, http.StatusConflict, http.StatusServiceUnavailable:
		err = endedError{err}
	}
	return nil, nil, err
}
