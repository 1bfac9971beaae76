package collect

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/node/runtime/stdio"
)

func TestRecordOfAPartialLine(t *testing.T) {
	got := appendRecord(nil, line{at: time.Unix(0, 5), stream: stdio.Stderr, text: "hi", part: &part{id: "p", n: 2, last: true}})
	const want = "00000019" + "0a06737464657272" + "1005" + "1a026869" + "2001" + "2a07" + "0801" + "120170" + "1802"
	if hex.EncodeToString(got) != want {
		t.Errorf("%x, want %s", got, want)
	}
}

// serveLogPlugin listens on a socket until stop, and sends the FIFO of each StartLogging.
func serveLogPlugin(t *testing.T, socket string) (fifos chan *os.File, stop func() error) {
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	fifos = make(chan *os.File, 1)
	s := &http.Server{Handler: http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		var req struct{ File string }
		if json.NewDecoder(r.Body).Decode(&req) != nil || r.URL.Path != "/LogDriver.StartLogging" {
			return
		}
		f, err := os.Open(req.File)
		if err != nil {
			t.Error(err)
		}
		t.Cleanup(func() { f.Close() })
		fifos <- f
	})}
	go s.Serve(l)
	t.Cleanup(func() { s.Close() })
	return fifos, s.Close
}

func TestRestartedPluginGetsTheRecordsThatItHadNotRead(t *testing.T) {
	dir := t.TempDir()
	socket := filepath.Join(dir, "s")
	fifos, stop := serveLogPlugin(t, socket)
	d := newPluginDriver(Target{Plugin: &Plugin{Socket: socket, Dir: dir, Path: dir}})
	var records [][]byte
	for _, text := range []string{"read", "half read", "unread"} {
		l := line{text: text}
		records = append(records, appendRecord(nil, l))
		if err := d.send(t.Context(), l); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := io.ReadFull(<-fifos, make([]byte, len(records[0])+6)); err != nil {
		t.Fatal(err)
	}
	stop()
	fifos, _ = serveLogPlugin(t, socket)
	go d.close(t.Context())
	got, err := io.ReadAll(<-fifos)
	if want := bytes.Join(records[1:], nil); err != nil || !bytes.Equal(got, want) {
		t.Errorf("%q, want %q: %v", got, want, err)
	}
}
