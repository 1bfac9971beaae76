package datacall

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
)

func frame(kind byte, content string) string {
	return string(binary.BigEndian.AppendUint32([]byte{kind}, uint32(len(content)))) + content
}

// recording is a connection whose peer has sent a text and closed it.
type recording struct {
	net.Conn
	from io.Reader
}

func (c recording) Read(p []byte) (int, error)    { return c.from.Read(p) }
func (recording) Write(p []byte) (int, error)     { return len(p), nil }
func (recording) Close() error                    { return nil }
func (recording) SetReadDeadline(time.Time) error { return nil }

// call returns the result of a call to a node that sends a text.
func call(ctx context.Context, text string) (string, error) {
	var out bytes.Buffer
	connect := Connect(func(context.Context, string, string) (net.Conn, error) {
		return recording{from: strings.NewReader(text)}, nil
	})
	_, err := connect.Call(ctx, &cluster.Node{ID: "a"}, Request{}, nil, &out)
	return out.String(), err
}

// serve returns what a handler reads from a manager that sends a text.
func serve(ctx context.Context, text string) (data []byte, err error) {
	err = errors.New("the handler was not called")
	Serve(ctx, recording{from: strings.NewReader(text)}, func(_ context.Context, _ Request, in io.Reader, _ io.Writer) (Reply, error) {
		data, err = io.ReadAll(in)
		return Reply{}, err
	})
	return data, err
}

var (
	request = frame(frameJSON, `{"Op":"receive"}`) + frame(frameData, "one") + frame(frameData, "two") + frame(frameEnd, "")
	answer  = frame(frameData, "one") + frame(frameData, "two") + frame(frameJSON, "{}")
)

func TestAStreamThatIsCutIsNeverTakenForComplete(t *testing.T) {
	for n := range len(request) + 1 {
		if data, err := serve(t.Context(), request[:n]); (err == nil) != (n == len(request)) || err == nil && string(data) != "onetwo" {
			t.Errorf("%d of %d bytes of a request: %q, %v", n, len(request), data, err)
		}
	}
	for n := range len(answer) + 1 {
		if data, err := call(t.Context(), answer[:n]); (err == nil) != (n == len(answer)) || err == nil && data != "onetwo" {
			t.Errorf("%d of %d bytes of an answer: %q, %v", n, len(answer), data, err)
		}
	}
}

func TestAnOversizedFrameIsRefusedBeforeItIsRead(t *testing.T) {
	const head = "d\xff\xff\xff\xff"
	_, ofNode := call(t.Context(), head)
	_, ofManager := serve(t.Context(), frame(frameJSON, "{}")+head)
	for _, err := range []error{ofNode, ofManager} {
		if err == nil || !strings.Contains(err.Error(), "too long") {
			t.Errorf("error %v, want one about the length", err)
		}
	}
}

// FuzzFrames checks that no peer causes a panic, or an error that is not one short line.
func FuzzFrames(f *testing.F) {
	for _, seed := range []string{
		request, answer, frame(frameJSON, `{"Err":"\u001b[2J\n`+strings.Repeat("ä", maxText)+`"}`), frame('?', ""), "j\x00\x20\x00\x01",
	} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		_, _ = serve(t.Context(), text)
		if _, err := call(t.Context(), text); err != nil && (len(err.Error()) > maxText+20 || strings.ContainsAny(err.Error(), "\n\r\x1b")) {
			t.Errorf("error %q", err)
		}
	})
}

// A request of a former leader could otherwise undo a step of the next one.
func TestACancelledCallSendsNothing(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	connect := Connect(func(context.Context, string, string) (net.Conn, error) {
		t.Error("it has connected")
		return nil, net.ErrClosed
	})
	if _, err := connect.Call(ctx, &cluster.Node{}, Request{Op: Cancel}, nil, nil); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
}
