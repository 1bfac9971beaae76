// Package send delivers one message to a receiver of alerts. Its errors never contain the receiver's URL.
package send

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"time"
	"unicode"

	"github.com/docker/go-units"

	"github.com/skep-dev/skep/internal/cluster"
)

// timeout limits one delivery.
const timeout = 20 * time.Second

// Event says what a message reports.
type Event string

// Events.
const (
	Firing   Event = "firing"
	Resolved Event = "resolved"
	Test     Event = "test"
)

// Message is the JSON that a webhook gets. docs/reference/problems.md describes it, so its fields must not be removed or renamed.
type Message struct {
	Event Event
	ID    string // of the alert
	cluster.Problem
	Ended time.Time `json:",omitzero"`
	// Repeat numbers the weekly reminders of a problem.
	Repeat int `json:",omitempty"`
	// Replaced means that the problem goes on with a further failure, which has another ID.
	Replaced bool `json:",omitempty"`
	// Removed means that the problem has ended since its service or node is gone.
	Removed  bool     `json:",omitempty"`
	Affected []string `json:",omitempty"` // the problems that this one has caused
	Log      []string `json:",omitempty"`
	Swarm    string   // its id
	Manager  string   // host name of the sender
}

// Dialer connects to receivers.
type Dialer func(ctx context.Context, network, addr string) (net.Conn, error)

// NotConnected is the error of a delivery that has made no connection, so that nothing was sent.
type NotConnected struct{ error }

func (e NotConnected) Unwrap() error { return e.error }

// Deliver sends a message. For a heartbeat receiver it only requests the URL, and ignores m.
func (dial Dialer) Deliver(ctx context.Context, r *cluster.ReceiverSpec, m Message) error {
	var connected atomic.Bool
	err := Dialer(func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := dial(ctx, network, addr)
		connected.CompareAndSwap(false, err == nil)
		return conn, err
	}).deliver(ctx, r, m)
	if err != nil && !connected.Load() {
		return NotConnected{err}
	}
	return err
}

// deliver makes one attempt within timeout, and explains the error if that time runs out.
func (dial Dialer) deliver(ctx context.Context, r *cluster.ReceiverSpec, m Message) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	deliver := dial.post
	if r.Type == cluster.ReceiverMail {
		deliver = dial.mailTo
	}
	err := deliver(ctx, r, &m)
	if deadline, _ := ctx.Deadline(); err == nil || time.Now().Before(deadline) {
		return err
	}
	if op, is := errors.AsType[*net.OpError](err); is && op.Op == "dial" && r.Type == cluster.ReceiverMail {
		return fmt.Errorf("no answer within %v; many hosting providers block outgoing mail ports: ask yours to open it, "+
			"or use another port of the mail server, such as 2525", timeout)
	}
	return fmt.Errorf("no answer within %v", timeout)
}

// key identifies the message, also when its delivery is repeated. Only the key of a reminder ends with a number.
func (m *Message) key() string {
	return strings.TrimSuffix(fmt.Sprintf("%s-%s-%d", m.ID, m.Event, m.Repeat), "-0")
}

// subject returns the first line of the message.
func (m *Message) subject() string {
	prefix := map[Event]string{Firing: "Problem: ", Resolved: "Resolved: ", Test: "Test: "}[m.Event]
	if m.Repeat > 0 {
		prefix = "Still a problem: "
	}
	return prefix + oneLine(m.Title)
}

// text returns the message for people, in at most limit bytes. The log is shortened first, from its beginning.
func (m *Message) text(limit int) string {
	const layout = "2006-01-02 15:04 UTC"
	lines := []string{"Reason: " + m.Reason, "Since: " + m.Since.UTC().Format(layout)}
	if m.Event == Resolved {
		lines[0] = "The reason was: " + m.Reason
		lines[1] = fmt.Sprintf("From %s until %s (%s)", m.Since.UTC().Format(layout), m.Ended.UTC().Format(layout),
			strings.ToLower(units.HumanDuration(m.Ended.Sub(m.Since))))
	}
	if m.Removed {
		lines = append(lines, m.Name+" has been removed.")
	}
	if m.Advice != "" {
		lines = append(lines, "What to do: "+m.Advice)
	}
	lines = append(lines, "Sent by: skep on "+m.Manager)
	head := section("", "", lines) + section("Affected:", "- ", m.Affected)
	for log := m.Log; ; log = log[1:] {
		if text := head + section("Last lines of the log:", "  ", log); len(text) <= limit {
			return text
		} else if len(log) == 0 {
			return strings.ToValidUTF8(text[:limit-len("…\n")], "") + "…\n"
		}
	}
}

// section returns lines below a heading, or nothing if there are none.
func section(heading, indent string, lines []string) (text string) {
	if heading != "" && len(lines) > 0 {
		text = "\n" + heading + "\n"
	}
	for _, line := range lines {
		text += indent + oneLine(line) + "\n"
	}
	return text
}

// oneLine replaces what could end a line or control a terminal.
func oneLine(text string) string {
	return strings.Map(func(r rune) rune {
		if unicode.In(r, unicode.Cc, unicode.Zl, unicode.Zp, unicode.Bidi_Control) {
			return ' '
		}
		return r
	}, text)
}

func tlsConfig(r *cluster.ReceiverSpec, host string) *tls.Config {
	config := &tls.Config{ServerName: host}
	if r.CACert != "" {
		config.RootCAs = x509.NewCertPool()
		config.RootCAs.AppendCertsFromPEM([]byte(r.CACert)) // Check has seen that it has one
	}
	return config
}
