package send

import (
	"crypto/tls"
	"encoding/pem"
	"net"
	"net/http/httptest"
	"net/textproto"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/cluster"
)

// serveMail answers one SMTP client, and returns what it has sent. It refuses the recipient gone@example.com.
func serveMail(conn net.Conn, config *tls.Config, extension string) (received string) {
	defer conn.Close()
	text := textproto.NewConn(conn)
	exchange := func(answer string) string {
		_ = text.PrintfLine("%s", answer) // the read fails too
		line, _ := text.ReadLine()
		received += line + "\n"
		return line
	}
	for line := exchange("220 mail"); line != ""; {
		answer := "250 ok"
		switch {
		case strings.HasPrefix(line, "EHLO"):
			answer = "250-mail\r\n250 " + extension
		case line == "STARTTLS":
			_ = text.PrintfLine("220 ready")
			text, extension = textproto.NewConn(tls.Server(conn, config)), "AUTH LOGIN PLAIN"
			line, _ = text.ReadLine()
			continue
		case line == "AUTH LOGIN":
			exchange("334 VXNlcm5hbWU6")
			exchange("334 UGFzc3dvcmQ6")
			fallthrough
		case strings.HasPrefix(line, "AUTH"):
			answer = "235 ok"
		case line == "RCPT TO:<gone@example.com>":
			answer = "550 unknown"
		case line == "DATA":
			_ = text.PrintfLine("354 continue")
			data, _ := text.ReadDotBytes()
			received += string(data)
		case line == "QUIT":
			answer = "221 bye"
		}
		line = exchange(answer)
	}
	return received
}

func TestMailIsDeliveredByTheRulesOfItsURL(t *testing.T) {
	https := httptest.NewTLSServer(nil) // for its certificate
	defer https.Close()
	ca := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: https.Certificate().Raw}))
	for _, tc := range []struct {
		prefix, extension string
		event             Event
		want              []string // in what the server receives, or in the error
	}{
		{"smtp://u:p@", "STARTTLS", Firing, []string{
			"STARTTLS\nAUTH PLAIN AHUAcA==\nMAIL FROM:<skep@example.com>\n", "RCPT TO:<ops@example.com>\nDATA\n",
			"Message-ID: <id-firing@example.com>\n", "Subject: [skep] Problem: title\n", "Auto-Submitted: auto-generated\n",
		}},
		{"smtps://u:p@", "AUTH LOGIN", Resolved, []string{"AUTH LOGIN\ndQ==\ncA==\n", "In-Reply-To: <id-firing@example.com>\n"}},
		{"smtp://u:p@", "AUTH PLAIN", Firing, []string{"EHLO m1\n\nthe server offers no STARTTLS"}},
		{"smtp+plain://", "STARTTLS", Test, []string{"EHLO m1\nMAIL", "RCPT TO:<ops@example.com>\n\nrecipient gone@example.com: 550"}},
	} {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		received := make(chan string, 1)
		go func() {
			defer close(received)
			if conn, err := listener.Accept(); err == nil {
				if strings.HasPrefix(tc.prefix, schemeTLS) {
					conn = tls.Server(conn, https.TLS)
				}
				received <- serveMail(conn, https.TLS, tc.extension)
			}
		}()
		err = direct.Deliver(t.Context(), &cluster.ReceiverSpec{
			Type: cluster.ReceiverMail, URL: tc.prefix + listener.Addr().String(), CACert: ca,
			From: "skep <skep@example.com>", To: []string{"gone@example.com", "ops@example.com"},
		}, Message{Event: tc.event, ID: "id", Manager: "m1", Problem: cluster.Problem{Title: "title"}})
		listener.Close()
		got := <-received
		if err != nil {
			got += err.Error()
		}
		for _, want := range tc.want {
			if !strings.Contains(got, want) {
				t.Errorf("%s with %s: want %q in\n%s", tc.prefix, tc.extension, want, got)
			}
		}
	}
}
