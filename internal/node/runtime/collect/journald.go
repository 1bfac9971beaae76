package collect

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/coreos/go-systemd/v22/journal"

	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/node/runtime/stdio"
)

type journald struct {
	fields map[string]string // added to every entry
	sent   uint64
}

func newJournald(t Target) driver {
	j := &journald{fields: map[string]string{
		"CONTAINER_ID": t.ID[:min(12, len(t.ID))], "CONTAINER_ID_FULL": t.ID, "CONTAINER_NAME": t.Name,
		"CONTAINER_TAG": t.Tag, "SYSLOG_IDENTIFIER": t.Tag, "IMAGE_NAME": t.Image, "CONTAINER_LOG_EPOCH": ident.New(),
	}}
	for _, k := range slices.Sorted(maps.Keys(t.Attrs)) {
		if name := fieldName(k); name != "" {
			j.fields[name] = t.Attrs[k]
		}
	}
	return j
}

// maxField is the maximum length of a field's name. The journal drops fields with longer names.
const maxField = 64

// fieldName converts the name of a label or variable to a journal field name: upper-case letters, digits and
// underscores, beginning with a letter.
func fieldName(s string) string {
	s = strings.Map(func(r rune) rune {
		switch {
		case 'a' <= r && r <= 'z':
			return r - 'a' + 'A'
		case 'A' <= r && r <= 'Z', '0' <= r && r <= '9':
			return r
		}
		return '_'
	}, s)
	s = strings.TrimLeft(s, "_")
	if s != "" && s[0] <= '9' {
		s = "X_" + s
	}
	return s[:min(len(s), maxField)]
}

func (j *journald) open(context.Context) error {
	if !journal.Enabled() {
		return errors.New("journald is not enabled on this host")
	}
	return nil
}

// send blocks while the journal's socket is full, even if ctx ends.
func (j *journald) send(_ context.Context, l line) error {
	fields := maps.Clone(j.fields)
	fields["SYSLOG_TIMESTAMP"] = l.at.Format(time.RFC3339Nano)
	fields["CONTAINER_LOG_ORDINAL"] = strconv.FormatUint(j.sent+1, 10)
	if p := l.part; p != nil {
		fields["CONTAINER_PARTIAL_ID"] = p.id
		fields["CONTAINER_PARTIAL_ORDINAL"] = strconv.Itoa(p.n)
		fields["CONTAINER_PARTIAL_LAST"] = strconv.FormatBool(p.last)
		if !p.last {
			fields["CONTAINER_PARTIAL_MESSAGE"] = "true"
		}
	}
	priority := journal.PriInfo
	if l.stream == stdio.Stderr {
		priority = journal.PriErr
	}
	if err := journal.Send(l.text, priority, fields); err != nil {
		return err
	}
	j.sent++
	return nil
}
