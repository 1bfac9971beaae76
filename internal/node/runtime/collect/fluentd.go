package collect

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"math"
	"net"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/docker/go-units"
	"github.com/tinylib/msgp/msgp"

	"github.com/skep-dev/skep/internal/ident"
)

var fluentdOptions = []string{
	"fluentd-address", "fluentd-async", "fluentd-async-reconnect-interval", "fluentd-buffer-limit", "fluentd-max-retries",
	"fluentd-read-timeout", "fluentd-request-ack", "fluentd-retry-wait", "fluentd-sub-second-precision", "fluentd-write-timeout",
}

// fluentd implements version 1 of the forward protocol, with one message per line.
type fluentd struct {
	connection
	tag         string
	fields      map[string]string // added to every record
	subSecond   bool              // timestamps have nanoseconds
	maxAge      time.Duration     // maximum age of a connection; 0: no limit
	readTimeout time.Duration     // timeout for an acknowledgement; 0: none
}

func newFluentd(t Target, pol *policy) (driver, error) {
	f := &fluentd{tag: t.Tag, fields: map[string]string{"container_id": t.ID, "container_name": "/" + t.Name}}
	f.hostPorts = t.HostPorts
	maps.Copy(f.fields, t.Attrs)
	if err := f.parseAddress(t.Options["fluentd-address"]); err != nil {
		return nil, fmt.Errorf("invalid fluentd-address (%s): %w", t.Options["fluentd-address"], err)
	}
	if err := f.parsePolicy(t.Options, pol); err != nil {
		return nil, err
	}
	async := false
	for k, to := range map[string]*bool{
		"fluentd-async": &async, "fluentd-request-ack": &f.readsAnswers, "fluentd-sub-second-precision": &f.subSecond,
	} {
		if v := t.Options[k]; v != "" {
			var err error
			if *to, err = strconv.ParseBool(v); err != nil {
				return nil, err
			}
		}
	}
	if async {
		pol.blocks = false
	}
	return f, f.parseTimeouts(t.Options)
}

// parsePolicy parses the options for buffering and retries.
func (f *fluentd) parsePolicy(opts map[string]string, pol *policy) error {
	if v := opts["fluentd-buffer-limit"]; v != "" {
		n, err := units.RAMInBytes(v)
		if err != nil {
			return err
		}
		pol.queue = int(n)
	}
	if v := opts["fluentd-retry-wait"]; v != "" {
		d, err := time.ParseDuration(v)
		if err != nil {
			return err
		}
		pol.pause = d
	}
	if v := opts["fluentd-max-retries"]; v != "" {
		n, err := strconv.ParseUint(v, 10, 32)
		if err != nil {
			return err
		}
		if n > math.MaxInt32 {
			return errors.New("invalid fluentd-max-retries: value out of range")
		}
		pol.tries = 1 + int(n)
	}
	return nil
}

func (f *fluentd) parseTimeouts(opts map[string]string) error {
	for k, to := range map[string]*time.Duration{"fluentd-write-timeout": &f.writeTimeout, "fluentd-read-timeout": &f.readTimeout} {
		if v := opts[k]; v != "" {
			d, err := time.ParseDuration(v)
			if err != nil {
				return fmt.Errorf("invalid value for %s: value must be a duration: %w", k, err)
			}
			if d < 0 {
				return fmt.Errorf("invalid value for %s: value must be a duration that is non-negative", k)
			}
			*to = d
		}
	}
	const k, least, most = "fluentd-async-reconnect-interval", 100 * time.Millisecond, 10 * time.Second
	if v := opts[k]; v != "" {
		d, err := time.ParseDuration(v)
		if err != nil {
			return fmt.Errorf("invalid value for %s: %w", k, err)
		}
		if d != 0 && (d < least || d > most) {
			return fmt.Errorf("invalid value for %s: value (%q) must be between %s and %s", k, d, least, most)
		}
		f.maxAge = d
	}
	return nil
}

func (f *fluentd) parseAddress(address string) error {
	host, port := "127.0.0.1", "24224"
	if address != "" && !strings.Contains(address, "://") {
		address = "tcp://" + address
	}
	u, err := url.Parse(address)
	if err != nil {
		return err
	}
	f.network = "tcp"
	switch u.Scheme {
	case "unix":
		if strings.Trim(u.Path, "/") == "" {
			return errors.New("path is empty")
		}
		f.network, f.address = "unix", u.Path
		return nil
	case "tls":
		f.tls = &tls.Config{MinVersion: tls.VersionTLS12}
	case "tcp", "":
	default:
		return fmt.Errorf("unsupported scheme: '%s'", u.Scheme)
	}
	if u.Path != "" {
		return errors.New("should not contain a path element")
	}
	if u.Hostname() != "" {
		host = u.Hostname()
	}
	if p := u.Port(); p != "" {
		if _, err := strconv.ParseUint(p, 10, 16); err != nil {
			return fmt.Errorf("invalid port: %w", err)
		}
		port = p
	}
	f.address = net.JoinHostPort(host, port)
	return nil
}

func (f *fluentd) send(ctx context.Context, l line) error {
	if f.maxAge > 0 && time.Since(f.connectedAt) > f.maxAge {
		f.disconnect() // the name may resolve to another address by now
	}
	chunk := ""
	if f.readsAnswers {
		chunk = ident.New()
	}
	if err := f.write(ctx, f.encode(l, chunk)); err != nil || chunk == "" {
		return err
	}
	if err := f.readAck(chunk); err != nil {
		f.disconnect()
		return err
	}
	return nil
}

// encode returns a message: tag, time, record and, if an acknowledgement is requested, the chunk ID.
func (f *fluentd) encode(l line, chunk string) []byte {
	record := maps.Clone(f.fields)
	record["source"], record["log"] = l.stream.String(), l.text
	if p := l.part; p != nil {
		record["partial_message"], record["partial_id"] = "true", p.id
		record["partial_ordinal"], record["partial_last"] = strconv.Itoa(p.n), strconv.FormatBool(p.last)
	}
	size := uint32(3)
	if chunk != "" {
		size++
	}
	b := msgp.AppendArrayHeader(nil, size)
	b = msgp.AppendString(b, f.tag)
	if f.subSecond {
		b = append(b, 0xd7, 0) // EventTime: an extension of 8 bytes, of type 0
		at := uint64(uint32(l.at.Unix()))<<32 | uint64(l.at.Nanosecond())
		for shift := 56; shift >= 0; shift -= 8 {
			b = append(b, byte(at>>shift))
		}
	} else {
		b = msgp.AppendInt64(b, l.at.Unix())
	}
	b = msgp.AppendMapStrStr(b, record)
	if chunk != "" {
		b = msgp.AppendMapStrStr(b, map[string]string{"chunk": chunk})
	}
	return b
}

// longestAnswer limits the size of the server's answer to one message.
const longestAnswer = 4 << 10

// readAck reads the answer to a message, and returns an error unless it acknowledges chunk.
func (f *fluentd) readAck(chunk string) error {
	if f.readTimeout > 0 {
		_ = f.conn.SetReadDeadline(time.Now().Add(f.readTimeout))
	}
	var answer []byte
	buf := make([]byte, 512)
	for len(answer) < longestAnswer {
		n, err := f.conn.Read(buf)
		answer = append(answer, buf[:n]...)
		ack, parseErr := parseAck(answer)
		switch {
		case parseErr == nil && ack == chunk:
			return nil
		case parseErr == nil:
			return errors.New("fluentd acknowledged another message")
		case !errors.Is(parseErr, msgp.ErrShortBytes):
			return parseErr
		case err != nil:
			return err
		}
	}
	return errors.New("fluentd answers at too great a length")
}

// parseAck parses an answer and returns the chunk ID that it acknowledges.
func parseAck(b []byte) (string, error) {
	n, b, err := msgp.ReadMapHeaderBytes(b)
	for ; err == nil && n > 0; n-- {
		var k, v string
		if k, b, err = msgp.ReadStringBytes(b); err != nil {
			break
		}
		if v, b, err = msgp.ReadStringBytes(b); err == nil && k == "ack" {
			return v, nil
		}
	}
	if err == nil {
		err = errors.New("fluentd answers something else")
	}
	return "", err
}
