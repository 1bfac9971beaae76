package dashboard

import (
	"bytes"
	"context"
	"crypto/subtle"
	"encoding/json"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"
	"golang.org/x/net/websocket"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/errs"
)

// shell starts the best shell that a container has.
var shell = []string{"/bin/sh", "-c", "command -v bash >/dev/null 2>&1 && exec bash; exec sh"}

// missingShell matches the error of the runtime for an image without /bin/sh, and noShell replaces it.
var missingShell = regexp.MustCompile(`^OCI runtime exec failed: .*/bin/sh.*no such file or directory`)

const noShell = "This image has no shell (/bin/sh). To run one of its programs, use 'skep exec'."

// size is the size of a terminal. The first message of a browser also has the token.
type size struct {
	Token string
	Cols  uint
	Rows  uint
}

const maxInput = 1 << 20 // bytes that a browser may send at once, as when a text is pasted

// terminal connects a browser with a shell in a task or a container. Binary messages are input and
// output. Text messages have the size of the terminal, and errors.
func (h *Handler) terminal(w http.ResponseWriter, r *http.Request, v *visit) {
	if !h.terminals.enter(v.User) {
		http.Error(w, "too many terminals are open", http.StatusServiceUnavailable)
		return
	}
	defer h.terminals.leave(v.User)
	server := websocket.Server{
		Handshake: func(_ *websocket.Config, r *http.Request) error {
			if from, err := url.Parse(r.Header.Get("Origin")); err != nil || from.Host != r.Host {
				return errs.Deniedf("a page of another site may open no terminal")
			}
			return nil
		},
		Handler: func(ws *websocket.Conn) {
			ws.MaxPayloadBytes = maxInput
			if err := v.connect(r.Context(), ws); err != nil {
				_ = websocket.Message.Send(ws, message(err)) // the browser may have gone
			}
		},
	}
	server.ServeHTTP(w, r)
}

// frames distinguishes text from binary messages.
var frames = websocket.Codec{
	Marshal: func(v any) ([]byte, byte, error) { return v.([]byte), websocket.BinaryFrame, nil },
	Unmarshal: func(data []byte, kind byte, v any) error {
		*v.(*frameIn) = frameIn{data, kind == websocket.TextFrame}
		return nil
	},
}

type frameIn struct {
	data []byte
	text bool
}

// connect runs a shell until it or the browser ends.
func (v *visit) connect(ctx context.Context, ws *websocket.Conn) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var first frameIn
	var termSize size
	if err := frames.Receive(ws, &first); err != nil {
		return nil // the browser has gone
	}
	if err := json.Unmarshal(first.data, &termSize); err != nil || subtle.ConstantTimeCompare([]byte(termSize.Token), []byte(v.token)) != 1 {
		return errs.Deniedf("the page was opened in another session: load it again")
	}
	container, err := v.containerOf(ctx)
	if err != nil {
		return err
	}
	console := client.ConsoleSize{Height: termSize.Rows, Width: termSize.Cols}
	exec, err := v.API.ExecCreate(ctx, container, client.ExecCreateOptions{
		TTY: true, AttachStdin: true, AttachStdout: true, AttachStderr: true, Cmd: shell, Env: []string{"TERM=xterm-256color"}, ConsoleSize: console,
	})
	if errdefs.IsNotFound(err) {
		return errs.NotFoundf("the container is not on this manager's host, and the manager reaches no others: %s", message(err))
	}
	if err != nil {
		return err
	}
	shell, err := startShell(ctx, v.API, exec.ID, termSize)
	if err != nil && missingShell.MatchString(message(err)) {
		return errs.Invalidf("%s", noShell)
	}
	if err != nil {
		return err
	}
	defer shell.Close()
	go func() {
		defer ws.Close()
		buf := make([]byte, 32<<10)
		for isFirst := true; ; isFirst = false {
			n, err := shell.Read(buf)
			if isFirst && missingShell.Match(buf[:n]) { // the daemon writes an error of the start to the terminal
				_ = websocket.Message.Send(ws, noShell) // the browser may have gone
				return
			}
			if n > 0 && frames.Send(ws, buf[:n]) != nil || err != nil {
				return
			}
		}
	}()
	for {
		var in frameIn
		if err := frames.Receive(ws, &in); err != nil {
			return nil // the browser has gone, or its session has ended
		}
		if !in.text {
			// A shell that reads nothing would keep this loop from noticing the end of the browser.
			stalled := time.AfterFunc(writeTime, func() { shell.Close() })
			_, err := shell.Write(in.data)
			stalled.Stop()
			if err != nil {
				return nil // the shell has ended
			}
			continue
		}
		if json.Unmarshal(in.data, &termSize) == nil && termSize.Cols > 0 && termSize.Rows > 0 {
			_, _ = v.API.ExecResize(ctx, exec.ID, client.ExecResizeOptions{Height: termSize.Rows, Width: termSize.Cols}) // the shell may have ended
		}
	}
}

// startShell starts an exec and returns its terminal. When that is closed, the daemon kills the shell and its children.
func startShell(ctx context.Context, api client.APIClient, exec string, s size) (io.ReadWriteCloser, error) {
	body, err := json.Marshal(container.ExecStartRequest{Tty: true, ConsoleSize: &[2]uint{s.Rows, s.Cols}})
	if err != nil {
		return nil, err
	}

	upgrade := http.Header{"Connection": {"Upgrade"}, "Upgrade": {"tcp"}}
	answer, err := rawapi.DoWithHeader(ctx, api, "POST", "/exec/"+exec+"/start", url.Values{"kill": {"1"}}, upgrade, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}

	terminal, upgraded := answer.(io.ReadWriteCloser)
	if !upgraded {
		answer.Close()
		return nil, errs.Unavailablef("the daemon has not opened a terminal")
	}

	return terminal, nil
}

// containerOf returns the container that a request is about.
func (v *visit) containerOf(ctx context.Context) (string, error) {
	if v.PathValue("task") == "" {
		return v.PathValue("container"), nil
	}
	r, err := v.API.TaskInspect(ctx, v.PathValue("task"), client.TaskInspectOptions{})
	if err != nil {
		return "", err
	}
	if c := r.Task.Status.ContainerStatus; c != nil && c.ContainerID != "" {
		return c.ContainerID, nil
	}
	return "", errs.Invalidf("the task has no container yet")
}
