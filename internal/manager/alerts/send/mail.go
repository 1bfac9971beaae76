package send

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"strings"

	"github.com/wneessen/go-mail"
	"github.com/wneessen/go-mail/smtp"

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
// is a test message. go-mail's Client would send it to none of them.
func (dial Dialer) mailTo(ctx context.Context, r *cluster.ReceiverSpec, m *Message) error {
	u, err := url.Parse(r.URL)
	if err != nil {
		return errBadURL
	}
	conn, err := dial(ctx, "tcp", net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), mailPorts[u.Scheme])))
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	c, err := login(limitedConn{conn, io.LimitReader(conn, 4*maxMail)}, u, tlsConfig(r, u.Hostname()), m.Manager)
	if err != nil {
		return err
	}
	msg, err := compose(r, m)
	if err != nil {
		return err
	}
	from := msg.GetFrom()[0].Address
	if err := c.Mail("<" + from + ">"); err != nil {
		return fmt.Errorf("sender %s: %w", from, err)
	}
	var rcptErrs []error
	for _, to := range msg.GetTo() {
		if err := c.Rcpt("<" + to.Address + ">"); err != nil {
			rcptErrs = append(rcptErrs, fmt.Errorf("recipient %s: %w", to.Address, err))
		}
	}
	if len(rcptErrs) == len(r.To) || len(rcptErrs) > 0 && m.Event == Test {
		return rcptErrs[0]
	}
	w, err := c.Data()
	if err != nil {
		return err
	}
	if _, err = msg.WriteTo(w); err == nil {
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
	auth := smtp.PlainAuth("", u.User.Username(), password, u.Hostname(), false)
	if _, offered := c.Extension("AUTH"); !strings.Contains(offered, "PLAIN") && strings.Contains(offered, "LOGIN") {
		auth = smtp.LoginAuth(u.User.Username(), password, u.Hostname(), false)
	}
	if err := c.Auth(auth); err != nil {
		return nil, fmt.Errorf("login: %w", err)
	}
	return c, nil
}

// compose returns a mail. The mail about the end of a problem is a reply to the one about its beginning.
func compose(r *cluster.ReceiverSpec, m *Message) (*mail.Msg, error) {
	msg := mail.NewMsg(mail.WithNoDefaultUserAgent())
	if err := errors.Join(msg.From(r.From), msg.To(r.To...)); err != nil {
		return nil, err
	}
	from := msg.GetFrom()[0].Address
	domain := from[strings.LastIndex(from, "@"):]
	msg.Subject(encodeWord("[skep] " + m.subject()))
	msg.SetMessageIDWithValue(m.key() + domain)
	if m.Event == Resolved {
		msg.SetGenHeader(mail.HeaderInReplyTo, "<"+m.ID+"-"+string(Firing)+domain+">")
	}
	msg.SetGenHeader("Auto-Submitted", "auto-generated")
	msg.SetBodyString(mail.TypeTextPlain, m.text(maxMail))
	return msg, nil
}
