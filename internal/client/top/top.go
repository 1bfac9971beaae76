// Package top is the page of `skep top`: services, nodes, containers and events of a swarm or host in a
// terminal. It reads the Engine API. Changes are commands of the command line, which it shows and runs.
//
// The model handles keys and data, rows.go turns data into tables, and table.go draws them.
package top

import (
	"context"
	"errors"
	"io"
	"net/url"
	"os/exec"
	"strings"
	"time"

	tea "charm.land/bubbletea/v2"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/client"
)

// Call sends a request for which docker's client has no method, and returns the answer.
type Call = func(ctx context.Context, docker command.Cli, method, path string, query url.Values, body io.Reader) (io.ReadCloser, error)

// Command returns a command of the command line that uses the same daemon as the page.
type Command = func(ctx context.Context, args ...string) *exec.Cmd

// Run shows the page until the user leaves it. name is that of the command line.
func Run(ctx context.Context, docker command.Cli, call Call, name string, commands Command) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	src := &source{api: docker.Client(), call: func(ctx context.Context, path string) (io.ReadCloser, error) {
		return call(ctx, docker, "GET", path, nil, nil)
	}}
	if _, err := src.api.Ping(ctx, client.PingOptions{}); err != nil {
		return err
	}
	p := tea.NewProgram(newModel(ctx, src, name, commands), tea.WithContext(ctx))
	go follow(ctx, src.api, func(seen []events.Message) { p.Send(happened(seen)) })
	_, err := p.Run()
	if errors.Is(err, tea.ErrInterrupted) || ctx.Err() != nil && errors.Is(err, tea.ErrProgramKilled) {
		return nil
	}
	return err
}

// Intervals of events. They come in groups, so that a busy swarm does not redraw the page for each one.
const (
	eventBatchTime = 250 * time.Millisecond
	reconnectDelay = 2 * time.Second
)

// follow passes the daemon's events on until ctx ends. Those of exec, which health checks cause, are left out.
func follow(ctx context.Context, api client.SystemAPIClient, send func([]events.Message)) {
	for ctx.Err() == nil {
		stream := api.Events(ctx, client.EventsListOptions{})
		var seen []events.Message
		var due <-chan time.Time
		for open := true; open; {
			select {
			case e := <-stream.Messages:
				if strings.HasPrefix(string(e.Action), "exec_") || e.Action == "" {
					continue
				}
				if seen = append(seen, e); due == nil {
					due = time.After(eventBatchTime)
				}
			case <-due:
				send(seen)
				seen, due = nil, nil
			case <-stream.Err:
				open = false
			case <-ctx.Done():
				return
			}
		}
		select {
		case <-time.After(reconnectDelay):
		case <-ctx.Done():
		}
	}
}
