package servicelogs

import (
	"bytes"
	"context"
	"regexp"
	"regexp/syntax"
	"time"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/engine"
)

// Limits of a search. The time for a line grows with its length and the size of the pattern's program.
const (
	maxPattern = 1024    // bytes
	maxProgram = 2000    // instructions
	maxMatched = 1 << 20 // bytes of a line that are matched at once
)

// compile returns the regular expression of a pattern, or nil if it is empty.
func compile(pattern string) (*regexp.Regexp, error) {
	if pattern == "" {
		return nil, nil
	}
	if len(pattern) > maxPattern {
		return nil, errs.Invalidf("grep: the pattern has more than %d bytes", maxPattern)
	}
	tree, err := syntax.Parse(pattern, syntax.Perl)
	if err != nil {
		return nil, errs.Invalidf("grep: %v", err)
	}
	if program, err := syntax.Compile(tree.Simplify()); err != nil || len(program.Inst) > maxProgram {
		return nil, errs.Invalidf("grep: the pattern repeats too much: use * or + instead of large counts")
	}
	return regexp.Compile(pattern)
}

// matcher passes on the lines of one log that match a pattern, with all their parts. If pattern is nil, it passes on everything.
type matcher struct {
	pattern *regexp.Regexp
	yield   func(Entry) error
	parts   [2][]Entry // of the unfinished lines of stdout and stderr
	text    [2][]byte  // of parts
}

// add takes the next entry.
func (m *matcher) add(e Entry) error {
	if m.pattern == nil {
		return m.yield(e)
	}
	stream := 0 // the index into parts and text
	if e.Stream == "stderr" {
		stream = 1
	}
	m.parts[stream], m.text[stream] = append(m.parts[stream], e), append(m.text[stream], e.Line...)
	// Wait for the rest of the line, unless it has reached the limit of bytes or of parts.
	if e.Partial && len(m.text[stream]) < maxMatched && len(m.parts[stream]) < maxMatched>>10 {
		return nil
	}
	return m.endLine(stream)
}

// flush matches the unfinished lines at the end of a log.
func (m *matcher) flush() error {
	if err := m.endLine(0); err != nil {
		return err
	}
	return m.endLine(1)
}

// endLine yields the buffered parts of a line if it matches. stream is 0 for stdout and 1 for stderr.
func (m *matcher) endLine(stream int) error {
	parts, text := m.parts[stream], m.text[stream]
	m.parts[stream], m.text[stream] = parts[:0], text[:0]
	if len(parts) == 0 || !m.pattern.Match(bytes.TrimRight(text, "\r\n")) {
		return nil
	}
	for _, e := range parts {
		if err := m.yield(e); err != nil {
			return err
		}
	}
	return nil
}

// readFunc reads one log.
type readFunc func(ctx context.Context, opts engine.LogsOptions, yield func(Entry) error) error

// matching returns a readFunc for the lines that match a pattern. Tail still counts all lines.
func (read readFunc) matching(pattern *regexp.Regexp) readFunc {
	return func(ctx context.Context, opts engine.LogsOptions, yield func(Entry) error) error {
		m := matcher{pattern: pattern, yield: yield}
		if err := read(ctx, opts, m.add); err != nil {
			return err
		}
		return m.flush()
	}
}

// search yields the last lines of a log that match a pattern, and with Follow all that match afterwards.
func search(ctx context.Context, read readFunc, pattern *regexp.Regexp, opts engine.LogsOptions, last int, yield func(Entry) error) error {
	pastOpts, followOpts := opts, opts
	pastOpts.Follow = false
	// readAndAdvance moves followOpts.Since past each entry, matching or not, so that following continues after it.
	readAndAdvance := readFunc(func(ctx context.Context, opts engine.LogsOptions, yield func(Entry) error) error {
		return read(ctx, opts, func(e Entry) error {
			followOpts.Since = e.Time.Add(time.Nanosecond)
			return yield(e)
		})
	})
	if err := merge(ctx, []readFunc{readAndAdvance.matching(pattern)}, pastOpts, last, yield); err != nil || !opts.Follow {
		return err
	}
	return read.matching(pattern)(ctx, followOpts, yield)
}
