package dashboard

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/moby/moby/client"
	"golang.org/x/net/websocket"
)

func TestATerminalSaysThatAnImageHasNoShell(t *testing.T) {
	api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !strings.HasSuffix(r.URL.Path, "/start") {
			io.WriteString(w, `{"Id":"x1"}`)
			return
		}

		io.Copy(io.Discard, r.Body)
		conn, _, _ := http.NewResponseController(w).Hijack()
		defer conn.Close()
		io.WriteString(conn, "HTTP/1.1 101 UPGRADED\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n"+
			`OCI runtime exec failed: exec failed: unable to start container process: exec: "/bin/sh": stat /bin/sh: `+
			"no such file or directory: unknown\r\n")
	}))
	defer api.Close()
	c, err := client.New(client.WithHost("tcp://"+api.Listener.Addr().String()), client.WithAPIVersion("1.52"))
	if err != nil {
		t.Fatal(err)
	}

	b := browse(t, New(Config{Authenticate: func(*http.Request) (Session, error) { return Session{API: c}, nil }}))
	config, err := websocket.NewConfig("ws"+strings.TrimPrefix(b.url, "http")+"/ui/containers/c1/shell", b.url)
	if err != nil {
		t.Fatal(err)
	}
	token := strings.Repeat("T", 26)
	config.Header.Set("Cookie", cookieToken+"="+token)
	ws, err := websocket.DialConfig(config)
	if err != nil {
		t.Fatal(err)
	}
	defer ws.Close()

	io.WriteString(ws, `{"Token":"`+token+`"}`)
	output, _ := io.ReadAll(ws)
	contains(t, string(output), "has no shell")
	omits(t, string(output), "OCI")
}
