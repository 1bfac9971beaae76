package proxy

import (
	"context"
	"io"
	"log/slog"
	"strconv"
	"sync"
	"time"
)

// The access log is written each second, or when it has logBatch bytes. Lines beyond logBacklog are dropped, so
// that a blocked writer does not block requests.
const (
	logBatch   = 64 << 10
	logBacklog = 4 << 20
)

// accessLog writes the Combined Log Format, followed by the host, the service and the milliseconds.
type accessLog struct {
	out  io.Writer
	log  *slog.Logger
	full chan struct{} // wakes run when lines has more than logBatch bytes

	mu      sync.Mutex
	lines   []byte
	dropped int
}

// add queues the line for a request that has ended.
func (l *accessLog) add(x *exchange, took time.Duration) {
	service := ""
	if x.router != nil {
		service = x.router.serviceName
	}
	line := x.Client.AppendTo(make([]byte, 0, 512))
	line = appendField(append(line, " - "...), x.user, true)
	line = x.began.UTC().AppendFormat(append(line, " ["...), "02/Jan/2006:15:04:05 -0700")
	line = appendField(append(line, `] "`...), x.Method, true)
	line = appendField(append(line, ' '), x.RequestURI, true)
	line = append(append(line, ' '), x.Proto...)
	line = strconv.AppendInt(append(line, `" `...), int64(x.status), 10)
	line = strconv.AppendInt(append(line, ' '), x.sent, 10)
	for _, field := range [...]string{x.Referer(), x.UserAgent(), x.Hostname, service} {
		line = append(appendField(append(line, ` "`...), field, false), '"')
	}
	line = append(strconv.AppendInt(append(line, ' '), took.Milliseconds(), 10), '\n')

	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.lines) > logBacklog {
		l.dropped++
		return
	}
	if l.lines = append(l.lines, line...); len(l.lines) > logBatch {
		signal(l.full)
	}
}

// appendField appends a value with \xNN for the bytes that could end the field, or "-" for an empty value.
// escapeSpace is for fields that a space would end.
func appendField(line []byte, value string, escapeSpace bool) []byte {
	if value == "" {
		return append(line, '-')
	}
	const hex = "0123456789ABCDEF"
	for _, c := range []byte(value) {
		if c < ' ' || c > '~' || c == '"' || c == '\\' || c == ' ' && escapeSpace {
			line = append(line, '\\', 'x', hex[c>>4], hex[c&15])
		} else {
			line = append(line, c)
		}
	}
	return line
}

// run writes the queued lines until ctx ends, and then once more.
func (l *accessLog) run(ctx context.Context) {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	var batch []byte
	failing := false
	for last := false; !last; {
		select {
		case <-tick.C:
		case <-l.full:
		case <-ctx.Done():
			last = true
		}
		l.mu.Lock()
		batch, l.lines = l.lines, batch[:0]
		dropped := l.dropped
		l.dropped = 0
		l.mu.Unlock()
		if dropped > 0 {
			l.log.Warn("the access log is written too slowly", "dropped", dropped)
		}
		if len(batch) == 0 {
			continue
		}
		_, err := l.out.Write(batch)
		if err != nil && !failing {
			l.log.Warn("the access log cannot be written", "err", err)
		}
		failing = err != nil
	}
}
