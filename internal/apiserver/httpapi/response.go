package httpapi

import (
	"bytes"
	"context"
	"encoding/json"
	"net/http"
	"sync"
	"time"

	"github.com/moby/moby/api/types/jsonstream"
)

// encodeJSON answers with v as it is; handlers use writeJSON. As in Docker, HTML is not escaped and a newline follows the value.
func encodeJSON(w http.ResponseWriter, code int, v any) error {
	var buf bytes.Buffer
	enc := json.NewEncoder(&buf)
	enc.SetEscapeHTML(false)
	if err := enc.Encode(v); err != nil {
		return err
	}
	return sendJSON(w, code, buf.Bytes())
}

func sendJSON(w http.ResponseWriter, code int, b []byte) error {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	_, err := w.Write(b)
	return err
}

// patchJSON returns the JSON object of v with fields set, or removed if their value is nil. It converts
// answers for older clients.
func patchJSON(v any, fields map[string]any) (any, error) {
	raw, err := json.Marshal(v)
	if err != nil {
		return nil, err
	}
	var obj map[string]any
	dec := json.NewDecoder(bytes.NewReader(raw))
	dec.UseNumber()
	if err := dec.Decode(&obj); err != nil {
		return nil, err
	}
	for key, value := range fields {
		if value == nil {
			delete(obj, key)
		} else {
			obj[key] = value
		}
	}
	return obj, nil
}

// noContent answers 204 unless err is set.
func noContent(w http.ResponseWriter, err error) error {
	if err != nil {
		return err
	}
	w.WriteHeader(http.StatusNoContent)
	return nil
}

// flushWriter flushes after each write, for answers that clients read while they are written.
type flushWriter struct{ w http.ResponseWriter }

// beginStream sends the header of a streamed answer, so that the client knows that its request was accepted
// before there is any data.
func beginStream(w http.ResponseWriter, contentType string) flushWriter {
	if contentType != "" {
		w.Header().Set("Content-Type", contentType)
	}
	w.WriteHeader(http.StatusOK)
	f := flushWriter{w}
	f.flush()
	return f
}

func (f flushWriter) flush() { http.NewResponseController(f.w).Flush() }

func (f flushWriter) Write(p []byte) (int, error) {
	n, err := f.w.Write(p)
	f.flush()
	return n, err
}

// batchWriter writes data at once after a pause, and otherwise combines small writes: a log that is read
// from its beginning may have millions of lines.
type batchWriter struct {
	to flushWriter

	mu         sync.Mutex // guards the fields below, and to
	buf        []byte
	last       time.Time   // of the last write to the client
	flushTimer *time.Timer // flushes buf; nil if buf is empty
	err        error
}

const (
	batchTime = 5 * time.Millisecond
	batchSize = 32 << 10
)

func (b *batchWriter) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.buf = append(b.buf, p...)
	if len(b.buf) >= batchSize || b.flushTimer == nil && time.Since(b.last) > batchTime {
		b.flush()
	} else if b.flushTimer == nil {
		b.flushTimer = time.AfterFunc(batchTime, b.close)
	}
	return len(p), b.err
}

func (b *batchWriter) flush() {
	if b.flushTimer != nil {
		b.flushTimer.Stop()
		b.flushTimer = nil
	}
	if b.err == nil && len(b.buf) > 0 {
		_, b.err = b.to.Write(b.buf)
	}
	b.buf, b.last = b.buf[:0], time.Now()
}

// close flushes the buffer. A timer that fires later finds it empty. The writer stays usable, so the timer calls close
// too.
func (b *batchWriter) close() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.flush()
}

// line writes v as one line of JSON.
func (f flushWriter) line(v any) error {
	var buf bytes.Buffer
	enc := json.NewEncoder(&buf)
	enc.SetEscapeHTML(false)
	if err := enc.Encode(v); err != nil {
		return err
	}
	_, err := f.Write(buf.Bytes())
	return err
}

// orEmpty replaces a nil list by an empty one, which JSON encodes as [] instead of null.
func orEmpty[T any](list []T) []T {
	if list == nil {
		return []T{}
	}
	return list
}

// archiveError is an error that ends an archive early. An archive has no place for an error, so wrap
// closes the connection, which tells the client that it is incomplete.
type archiveError struct{ error }

func (e archiveError) Unwrap() error { return e.error }

// endArchive returns err as an archiveError, or nil.
func endArchive(err error) error {
	if err == nil {
		return nil
	}
	return archiveError{err}
}

// progressStream sends progress as lines of JSON. The answer begins with the first line, so that an
// earlier error is an ordinary answer.
type progressStream struct {
	w   http.ResponseWriter
	out *flushWriter
}

// started reports whether a line was written.
func (p *progressStream) started() bool { return p.out != nil }

func (p *progressStream) line(v any) error {
	if !p.started() {
		out := beginStream(p.w, "application/json")
		p.out = &out
	}
	return p.out.line(v)
}

func (p *progressStream) progress(m jsonstream.Message) { p.line(m) }

// finish ends the stream. An error after the first line becomes the last line.
func (p *progressStream) finish(err error) error {
	switch {
	case err == nil && !p.started():
		beginStream(p.w, "application/json")
		return nil
	case err == nil || !p.started():
		return err
	}
	return p.fail(&jsonstream.Error{Message: err.Error()})
}

// fail writes an error as the last line, with the field that older clients read as well.
func (p *progressStream) fail(err *jsonstream.Error) error {
	return p.line(struct {
		jsonstream.Message
		Error string `json:"error"`
	}{jsonstream.Message{Error: err}, err.Message})
}

// callHandler returns a handler that answers with the result of a call of a manager.
func callHandler[C, T any](control func() (C, error), call func(C, context.Context) (T, error)) handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		c, err := control()
		if err != nil {
			return err
		}
		result, err := call(c, r.Context())
		if err != nil {
			return err
		}
		return writeJSON(w, r, http.StatusOK, result)
	}
}
