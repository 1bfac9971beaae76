package send

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"mime/quotedprintable"
	"net"
	"net/mail"
	"net/smtp"
	"net/url"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
)

// The schemes of mail servers.
const (
	schemeStartTLS = "smtp"
	schemeTLS      = "smtps"
	schemePlain    = "smtp+plain"
)

var mailPorts = map[string]string{schemeStartTLS: "587", schemeTLS: "465", schemePlain: "25"}

// maxMail limits the text of a mail, in bytes. All answers of its server together may have four times as many.
const maxMail = 64 << 10

// mailTo sends a message by SMTP. If the server refuses some recipients, the others still get the message, unless it
// is a test message.
func mailTo(ctx context.Context, r *cluster.ReceiverSpec, m *Message) error {
	u, err := url.Parse(r.URL)
	if err != nil {
		return errBadURL
	}
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), mailPorts[u.Scheme])))
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	c, err := login(limitedConn{conn, io.LimitReader(conn, 4*maxMail)}, u, tlsConfig(r, u.Hostname()), m.Manager)
	if err != nil {
		return err
	}
	from, _ := mail.ParseAddress(r.From) // Check has parsed all addresses
	if err := c.Mail(from.Address); err != nil {
		return fmt.Errorf("sender %s: %w", from.Address, err)
	}
	var to []string
	var rcptErrs []error
	for _, text := range r.To {
		a, _ := mail.ParseAddress(text)
		to = append(to, a.String())
		if err := c.Rcpt(a.Address); err != nil {
			rcptErrs = append(rcptErrs, fmt.Errorf("recipient %s: %w", a.Address, err))
		}
	}
	if len(rcptErrs) == len(to) || len(rcptErrs) > 0 && m.Event == Test {
		return rcptErrs[0]
	}
	w, err := c.Data()
	if err != nil {
		return err
	}
	if _, err = w.Write(compose(from, to, m)); err == nil {
		err = w.Close()
	}
	if err == nil {
		_ = c.Quit() // the server has taken the mail
	}
	return err
}

// limitedConn bounds what is read from a server.
type limitedConn struct {
	net.Conn
	limited io.Reader
}

func (c limitedConn) Read(p []byte) (int, error) { return c.limited.Read(p) }

// login greets the server, starts TLS and authenticates.
func login(conn net.Conn, u *url.URL, config *tls.Config, hostname string) (*smtp.Client, error) {
	if u.Scheme == schemeTLS {
		conn = tls.Client(conn, config)
	}
	c, err := smtp.NewClient(conn, u.Hostname())
	if err == nil {
		err = c.Hello(cmp.Or(hostname, "localhost"))
	}
	if err != nil {
		return nil, err
	}
	if u.Scheme == schemeStartTLS {
		if offered, _ := c.Extension("STARTTLS"); !offered {
			return nil, errors.New("the server offers no STARTTLS; for a relay without TLS, use " + schemePlain + "://")
		}
		if err := c.StartTLS(config); err != nil {
			return nil, fmt.Errorf("STARTTLS: %w", err)
		}
	}
	if u.User == nil {
		return c, nil
	}
	password, _ := u.User.Password()
	auth := smtp.PlainAuth("", u.User.Username(), password, u.Hostname())
	if _, offered := c.Extension("AUTH"); !strings.Contains(offered, "PLAIN") && strings.Contains(offered, "LOGIN") {
		auth = &loginAuth{u.User.Username(), password}
	}
	if err := c.Auth(auth); err != nil {
		return nil, fmt.Errorf("login: %w", err)
	}
	return c, nil
}

// loginAuth is the mechanism LOGIN, for servers without PLAIN. It holds the answers not yet sent: at first the user
// name and the password.
type loginAuth []string

// Start implements smtp.Auth.
func (*loginAuth) Start(*smtp.ServerInfo) (string, []byte, error) { return "LOGIN", nil, nil }

// Next implements smtp.Auth.
func (a *loginAuth) Next(_ []byte, more bool) (answer []byte, err error) {
	if !more {
		return nil, nil
	}
	if len(*a) == 0 {
		return nil, errors.New("the server asks for more than a name and a password")
	}
	answer, *a = []byte((*a)[0]), (*a)[1:]
	return answer, nil
}

// compose returns a mail. The mail about the end of a problem is a reply to the one about its beginning.
func compose(from *mail.Address, to []string, m *Message) []byte {
	var b bytes.Buffer
	domain := from.Address[strings.LastIndex(from.Address, "@"):]
	header := func(name, value string) { fmt.Fprintf(&b, "%s: %s\r\n", name, value) }
	header("From", from.String())
	header("To", strings.Join(to, ",\r\n "))
	header("Subject", strings.ReplaceAll(encodeWord("[skep] "+m.subject()), "?= =?", "?=\r\n =?"))
	header("Date", time.Now().Format(time.RFC1123Z))
	header("Message-ID", "<"+m.key()+domain+">")
	if m.Event == Resolved {
		header("In-Reply-To", "<"+m.ID+"-"+string(Firing)+domain+">")
	}
	header("Auto-Submitted", "auto-generated")
	header("MIME-Version", "1.0")
	header("Content-Type", "text/plain; charset=utf-8")
	header("Content-Transfer-Encoding", "quoted-printable")
	b.WriteString("\r\n")
	w := quotedprintable.NewWriter(&b)
	_, _ = io.WriteString(w, m.text(maxMail)) // a buffer takes everything
	w.Close()
	return b.Bytes()
}
