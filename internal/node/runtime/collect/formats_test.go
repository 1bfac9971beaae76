package collect

import (
	"bufio"
	"compress/gzip"
	"compress/zlib"
	"crypto/tls"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/tinylib/msgp/msgp"
)

// streams accepts connections and returns the messages that next reads from them.
func streams[T any](t *testing.T, ln net.Listener, read func(*bufio.Reader, net.Conn) (T, error)) <-chan T {
	got := make(chan T, 100)
	serve(t, ln, got, read)
	return got
}

// serve sends the messages from all connections to got. When ln is closed, it closes them too.
func serve[T any](t *testing.T, ln net.Listener, got chan<- T, read func(*bufio.Reader, net.Conn) (T, error)) {
	t.Cleanup(func() { _ = ln.Close() })
	go func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			defer c.Close()
			go func() {
				for r := bufio.NewReader(c); ; {
					v, err := read(r, c)
					if err != nil {
						return
					}
					got <- v
				}
			}()
		}
	}()
}

func readLine(r *bufio.Reader, _ net.Conn) (string, error) { return r.ReadString('\n') }

// datagrams returns the datagrams that arrive at a socket.
func datagrams(t *testing.T, network, address string) (string, <-chan string) {
	t.Helper()
	c, err := net.ListenPacket(network, address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	got := make(chan string, 1000)
	go func() {
		for buf := make([]byte, 64<<10); ; {
			n, _, err := c.ReadFrom(buf)
			if err != nil {
				return
			}
			got <- string(buf[:n])
		}
	}()
	return c.LocalAddr().String(), got
}

func listen(t *testing.T, network, address string) net.Listener {
	t.Helper()
	ln, err := net.Listen(network, address)
	if err != nil {
		t.Fatal(err)
	}
	return ln
}

// TestSyslog: each kind of server receives the format of RFC 3164, 5424 or 5425.
func TestSyslog(t *testing.T) {
	dir := t.TempDir()
	web := httptest.NewTLSServer(nil)
	defer web.Close()
	ca := filepath.Join(dir, "ca.pem")
	if err := os.WriteFile(ca, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: web.Certificate().Raw}), 0o600); err != nil {
		t.Fatal(err)
	}
	udp, byUDP := datagrams(t, "udp", "127.0.0.1:0")
	gram, byGram := datagrams(t, "unixgram", filepath.Join(dir, "gram"))
	tcp, unix := listen(t, "tcp", "127.0.0.1:0"), listen(t, "unix", filepath.Join(dir, "stream"))
	secure, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{Certificates: web.TLS.Certificates})
	if err != nil {
		t.Fatal(err)
	}
	host, err := os.Hostname()
	if err != nil {
		t.Fatal(err)
	}
	host = regexp.QuoteMeta(host)
	byTCP, byTLS, byUnix := streams(t, tcp, readLine), streams(t, secure, readLine), streams(t, unix, readLine)
	const stamp, exact = `[A-Z][a-z]{2} [ \d]\d [\d:]{8}`, `\d{4}-\d\d-\d\dT[\d:]{8}`
	for _, c := range []struct {
		from <-chan string
		want string
		opts []string
	}{
		{byUDP, `<30>` + stamp + ` the tag\[\d+\]: one`, []string{"syslog-address", "udp://" + udp}},
		{byGram, `<134>` + stamp + ` ` + host + ` the tag\[\d+\]: one`,
			[]string{"syslog-address", "unixgram://" + gram, "syslog-format", "rfc3164", "syslog-facility", "local0"}},
		{byTCP, `<190>1 ` + exact + `[Z+-][\d:]* ` + host + ` the_tag \d+ the_tag - one`,
			[]string{"syslog-address", "tcp://" + tcp.Addr().String(), "syslog-format", "rfc5424", "syslog-facility", "23"}},
		{byUnix, `<30>1 ` + exact + `\.\d{6}[Z+-][\d:]* ` + host + ` the_tag \d+ the_tag - one`,
			[]string{"syslog-address", "unix://" + unix.Addr().String(), "syslog-format", "rfc5424micro"}},
		{byTLS, `\d+ <30>1 ` + exact + `[Z+-][\d:]* ` + host + ` the_tag \d+ the_tag - one`,
			[]string{"syslog-address", "tcp+tls://" + secure.Addr().String(), "syslog-format", "rfc5424", "syslog-tls-ca-cert", ca}},
	} {
		b := mustStart(t, Syslog, c.opts...)
		b.write("one\n\n")
		if got := next(t, c.from); !regexp.MustCompile("^" + c.want + "\n$").MatchString(got) {
			t.Errorf("%v: %q\nwant %s", c.opts, got, c.want)
		} else if n, msg, ok := strings.Cut(got, " <"); ok && n != fmt.Sprint(1+len(msg)) {
			t.Errorf("a message of %d bytes has the length prefix %s", 1+len(msg), n)
		}
		if _, err := io.WriteString(b.stderr, "two\n"); err != nil {
			t.Fatal(err)
		}
		if got := next(t, c.from); !strings.Contains(got, "two") || strings.Contains(got, "<30>") {
			t.Errorf("%v: stderr message = %q, want its text with error priority", c.opts, got)
		}
		b.end(patient)
	}
	for _, opts := range [][]string{nil, {"syslog-tls-skip-verify", "false"}} {
		_, err := start(t, logger(t), Syslog, append(opts, "syslog-address", "tcp+tls://"+secure.Addr().String())...)
		if err == nil || !strings.Contains(err.Error(), "certificate signed by unknown authority") {
			t.Errorf("an unknown server with the options %q: %v", opts, err)
		}
	}
}

// TestSyslogHeadersKeepToTheirBounds: RFC 5424 limits the length of header fields and forbids spaces. The
// names of tasks exceed that length.
func TestSyslogHeadersKeepToTheirBounds(t *testing.T) {
	s := &syslog{format: "rfc5424", host: "h", tag: "my shop_" + strings.Repeat("x", 60) + ".1.0123456789abcdefghijklmno"}
	f := strings.Fields(string(s.encode(line{text: "one"})))
	if len(f) != 8 || f[3] != "my_shop_"+strings.Repeat("x", 40) || f[5] != f[3][:32] || f[7] != "one" {
		t.Errorf("%q", f)
	}
	s.tag = ""
	if f := strings.Fields(string(s.encode(line{text: "one"}))); f[3] != "-" || f[5] != "-" {
		t.Errorf("without a tag: %q", f)
	}
}

// gelfMessage reassembles a GELF message.
func gelfMessage(t *testing.T, from <-chan string) map[string]any {
	t.Helper()
	msg := next(t, from)
	if strings.HasPrefix(msg, "\x1e\x0f") {
		id, parts := msg[2:10], make([]string, msg[11])
		for i := range parts {
			if i > 0 {
				msg = next(t, from)
			}
			if msg[2:10] != id || int(msg[11]) != len(parts) || len(msg) > 1420 {
				t.Fatalf("chunk %d: %d bytes, %q", i, len(msg), msg[:12])
			}
			parts[msg[10]] = msg[12:]
		}
		msg = strings.Join(parts, "")
	}
	var r io.Reader = strings.NewReader(msg)
	var err error
	switch {
	case strings.HasPrefix(msg, "\x1f\x8b"):
		r, err = gzip.NewReader(r)
	case strings.HasPrefix(msg, "x"):
		r, err = zlib.NewReader(r)
	}
	got := map[string]any{}
	if err := errors.Join(err, json.NewDecoder(r).Decode(&got)); err != nil {
		t.Fatal(err)
	}
	return got
}

func TestGELF(t *testing.T) {
	udp, byUDP := datagrams(t, "udp", "127.0.0.1:0")
	tcp := listen(t, "tcp", "127.0.0.1:0")
	byTCP := streams(t, tcp, func(r *bufio.Reader, _ net.Conn) (string, error) {
		msg, err := r.ReadString(0)
		return strings.TrimSuffix(msg, "\x00"), err
	})
	host, err := os.Hostname()
	if err != nil {
		t.Fatal(err)
	}
	var noise strings.Builder // too large for a datagram, even if compressed
	for i := range 1500 {
		fmt.Fprintf(&noise, "%x", i*7919*7919)
	}
	for _, c := range []struct {
		from <-chan string
		opts []string
	}{
		{byUDP, []string{"gelf-address", "udp://" + udp}},
		{byUDP, []string{"gelf-address", "udp://" + udp, "gelf-compression-type", "zlib", "gelf-compression-level", "9"}},
		{byUDP, []string{"gelf-address", "udp://" + udp, "gelf-compression-type", "none"}},
		{byTCP, []string{"gelf-address", "tcp://" + tcp.Addr().String()}},
	} {
		b := mustStart(t, GELF, c.opts...)
		for _, text := range []string{"short", noise.String()} {
			b.write("\n \t\n" + text + "\n") // blank lines are skipped
			got := gelfMessage(t, c.from)
			if at, ok := got["timestamp"].(float64); !ok || at < 1e9 {
				t.Errorf("timestamp %v", got["timestamp"])
			}
			delete(got, "timestamp")
			want := map[string]any{
				"version": "1.1", "host": host, "short_message": text, "level": 6., "_tier": "front", "_tag": "the tag",
				"_container_id": strings.Repeat("0123456789abcdef", 4), "_container_name": "box", "_image_id": "sha256:abc",
				"_image_name": "busybox:1", "_command": "sh -c x", "_created": "1970-01-01T00:00:01Z",
			}
			if diff := cmp.Diff(want, got); diff != "" {
				t.Errorf("%v: %s", c.opts, diff)
			}
		}
		b.end(patient)
	}
}

// forward is one message of the forward protocol.
type forward struct {
	tag    string
	time   any
	record map[string]any
}

// readForward reads a message and acknowledges it, if asked to.
func readForward(r *bufio.Reader, c net.Conn) (forward, error) {
	in := msgp.NewReader(r)
	v, err := in.ReadIntf()
	if err != nil {
		return forward{}, err
	}
	if in.Buffered() > 0 {
		return forward{}, errors.New("the test writes one message at a time")
	}
	all, ok := v.([]any)
	if !ok || len(all) < 3 {
		return forward{}, fmt.Errorf("%v", v)
	}
	if len(all) == 4 {
		answer := msgp.AppendMapStrStr(nil, map[string]string{"ack": all[3].(map[string]any)["chunk"].(string)})
		if _, err := c.Write(answer); err != nil {
			return forward{}, err
		}
	}
	return forward{all[0].(string), all[1], all[2].(map[string]any)}, nil
}

func TestFluentd(t *testing.T) {
	ln := listen(t, "tcp", "127.0.0.1:0")
	got := streams(t, ln, readForward)
	b := mustStart(t, Fluentd, "fluentd-address", ln.Addr().String(), "fluentd-request-ack", "true", "fluentd-sub-second-precision", "true")
	b.write("one\n")
	m := next(t, got)
	if e, ok := m.time.(msgp.RawExtension); m.tag != "the tag" || !ok && e.Type != 0 {
		t.Errorf("%q at %#v", m.tag, m.time)
	}
	want := map[string]any{
		"container_id": strings.Repeat("0123456789abcdef", 4), "container_name": "/box", "source": "stdout", "log": "one", "tier": "front",
	}
	if diff := cmp.Diff(want, m.record); diff != "" {
		t.Error(diff)
	}

	// A long line arrives in parts that are marked as such.
	b.write(strings.Repeat("x", 40<<10) + "\n")
	var text, id string
	for n := 1; ; n++ {
		m := next(t, got)
		text += m.record["log"].(string)
		if id == "" {
			id = m.record["partial_id"].(string)
		}
		if m.record["partial_message"] != "true" || m.record["partial_id"] != id || m.record["partial_ordinal"] != fmt.Sprint(n) {
			t.Errorf("part %d: %v", n, m.record["partial_ordinal"])
		}
		if m.record["partial_last"] == "true" {
			break
		}
	}
	if text != strings.Repeat("x", 40<<10) {
		t.Errorf("%d bytes", len(text))
	}
	b.end(patient)
}

// TestReconnect: a collector stops and restarts repeatedly. With acknowledgements, all lines arrive in order;
// a line whose acknowledgement was lost arrives twice.
func TestReconnect(t *testing.T) {
	ln := listen(t, "tcp", "127.0.0.1:0")
	address, got := ln.Addr().String(), make(chan forward, 100)
	serve(t, ln, got, readForward)
	b := mustStart(t, Fluentd, "fluentd-address", address, "fluentd-request-ack", "true", "fluentd-retry-wait", "10ms")
	for i := range 20 {
		if err := ln.Close(); err != nil {
			t.Fatal(err)
		}
		b.write(fmt.Sprintln(i))
		ln = listen(t, "tcp", address)
		serve(t, ln, got, readForward)
		m := next(t, got)
		for i > 0 && m.record["log"] == fmt.Sprint(i-1) {
			m = next(t, got)
		}
		if m.record["log"] != fmt.Sprint(i) {
			t.Fatalf("%v came, not %d", m.record["log"], i)
		}
	}
	b.end(patient)
}
