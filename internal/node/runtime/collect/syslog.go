package collect

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/docker/go-connections/tlsconfig"

	"github.com/skep-dev/skep/internal/node/runtime/stdio"
)

var syslogOptions = []string{
	"syslog-address", "syslog-facility", "syslog-format",
	"syslog-tls-ca-cert", "syslog-tls-cert", "syslog-tls-key", "syslog-tls-skip-verify",
}

// facilities are those of RFC 5424, indexed by number. Those without a name in Docker are selected by number.
var facilities = []string{
	"kern", "user", "mail", "daemon", "auth", "syslog", "lpr", "news", "uucp", "cron", "authpriv", "ftp",
	"", "", "", "", "local0", "local1", "local2", "local3", "local4", "local5", "local6", "local7",
}

// The severities of stderr and stdout.
const (
	severityError = 3
	severityInfo  = 6
)

func severity(s stdio.Stream) int {
	if s == stdio.Stderr {
		return severityError
	}
	return severityInfo
}

type syslog struct {
	connection
	facility      int
	format        string
	octetCounting bool // RFC 5425: each message is prefixed with its length
	host, tag     string
}

func newSyslog(t Target, pol *policy) (driver, error) {
	s := &syslog{format: t.Options["syslog-format"], tag: oneLine(t.Tag)}
	s.hostPorts = t.HostPorts
	secure, err := s.parseAddress(t.Options["syslog-address"])
	if err != nil {
		return nil, err
	}
	if s.facility, err = parseFacility(t.Options["syslog-facility"]); err != nil {
		return nil, err
	}
	if !slices.Contains([]string{"", "rfc3164", "rfc5424", "rfc5424micro"}, s.format) {
		//lint:ignore ST1005 Docker's words
		return nil, errors.New("Invalid syslog format")
	}
	if secure {
		s.octetCounting = strings.HasPrefix(s.format, "rfc5424")
		if s.tls, err = syslogTLS(t.Options); err != nil {
			return nil, err
		}
	}
	if s.host, err = os.Hostname(); err != nil {
		return nil, err
	}
	if pol.blocks {
		pol.tries = 10 // as in Docker, an unreachable server does not block the container forever
	}
	return s, nil
}

// maxPEM limits a file of certificates, which is read as a whole.
const maxPEM = 4 << 20

func syslogTLS(opts map[string]string) (*tls.Config, error) {
	for _, key := range []string{"syslog-tls-ca-cert", "syslog-tls-cert", "syslog-tls-key"} {
		if info, err := os.Stat(opts[key]); err == nil && (!info.Mode().IsRegular() || info.Size() > maxPEM) {
			return nil, fmt.Errorf("%s: %s is not a file of at most %d MB", key, opts[key], maxPEM>>20)
		}
	}
	value, unverified := opts["syslog-tls-skip-verify"]
	if skip, err := strconv.ParseBool(value); err == nil { // any other value means true, as in Docker
		unverified = skip
	}
	return tlsconfig.Client(tlsconfig.Options{
		CAFile: opts["syslog-tls-ca-cert"], CertFile: opts["syslog-tls-cert"], KeyFile: opts["syslog-tls-key"],
		InsecureSkipVerify: unverified,
	})
}

// parseAddress parses the server's address. An empty address means the local syslog socket.
func (s *syslog) parseAddress(address string) (secure bool, err error) {
	if address == "" {
		return false, nil
	}
	u, err := url.Parse(address)
	if err != nil {
		return false, err
	}
	s.network, s.address = u.Scheme, u.Host
	switch u.Scheme {
	case "unix", "unixgram":
		s.address = u.Path
		_, err := os.Stat(u.Path)
		return false, err
	case "tcp+tls":
		s.network, secure = "tcp", true
	case "tcp", "udp":
	default:
		return false, fmt.Errorf("unsupported scheme: '%s'", u.Scheme)
	}
	if _, _, err := net.SplitHostPort(u.Host); err != nil {
		if !strings.Contains(err.Error(), "missing port in address") {
			return false, err
		}
		s.address = net.JoinHostPort(u.Host, "514")
	}
	return secure, nil
}

func parseFacility(name string) (int, error) {
	if name == "" {
		name = "daemon"
	}
	if n := slices.Index(facilities, name); n >= 0 {
		return n, nil
	}
	if n, ok := parseCount(name); ok && n < len(facilities) {
		return n, nil
	}
	return 0, errors.New("invalid syslog facility")
}

// open connects to the server or, if no address was given, to the local syslog socket.
func (s *syslog) open(ctx context.Context) error {
	if s.address != "" || s.conn != nil {
		return s.connection.open(ctx)
	}
	for _, network := range []string{"unixgram", "unix"} {
		for _, path := range []string{"/dev/log", "/var/run/syslog", "/var/run/log"} {
			s.network, s.address = network, path
			if s.connection.open(ctx) == nil {
				s.address = "" // search again next time, because the socket type may change
				return nil
			}
		}
	}
	s.address = ""
	//lint:ignore ST1005 Docker's words
	return errors.New("Unix syslog delivery error")
}

func (s *syslog) send(ctx context.Context, l line) error {
	if l.text == "" {
		return nil
	}
	if err := s.open(ctx); err != nil {
		return err
	}
	return s.write(ctx, s.encode(l))
}

// headerField converts text to a field of RFC 5424's header: printable ASCII of limited length. Strict servers
// drop messages with invalid fields.
func headerField(text string, maxLen int) string {
	text = strings.Map(func(r rune) rune {
		if r <= ' ' || r > '~' {
			return '_'
		}
		return r
	}, text)
	return cmp.Or(text[:min(len(text), maxLen)], "-")
}

func (s *syslog) encode(l line) []byte {
	priority, pid, text := s.facility<<3|severity(l.stream), os.Getpid(), l.text+"\n"
	var msg string
	switch s.format {
	case "":
		msg = fmt.Sprintf("<%d>%s %s[%d]: %s", priority, l.at.Format(time.Stamp), s.tag, pid, text)
	case "rfc3164":
		msg = fmt.Sprintf("<%d>%s %s %s[%d]: %s", priority, l.at.Format(time.Stamp), s.host, s.tag, pid, text)
	default:
		at := l.at.Format(time.RFC3339)
		if s.format == "rfc5424micro" {
			at = l.at.Format("2006-01-02T15:04:05.000000Z07:00")
		}
		msg = fmt.Sprintf("<%d>1 %s %s %s %d %s - %s", priority, at, headerField(s.host, 255), headerField(s.tag, 48), pid, headerField(s.tag, 32), text)
	}
	if s.octetCounting {
		msg = fmt.Sprintf("%d %s", len(msg), msg)
	}
	return []byte(msg)
}
