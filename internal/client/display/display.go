// Package display formats sizes, times and lists for the output of commands.
package display

import (
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"time"
	"unicode"

	"github.com/docker/go-units"

	"github.com/skep-dev/skep/internal/sanitize"
)

// List prints items below a title, and nothing if there are none.
func List(out io.Writer, title string, items []string) {
	if len(items) > 0 {
		fmt.Fprintf(out, "\n%s:\n", title)
	}
	for _, item := range items {
		fmt.Fprintln(out, "  "+sanitize.Line(item))
	}
}

// Ago returns the age of t in whole seconds, such as "1m30s ago".
func Ago(t, now time.Time) string { return Duration(max(0, now.Sub(t)).Truncate(time.Second)) + " ago" }

// Cell shortens a text from a task for a table, and removes control characters.
func Cell(s string) string {
	const maxRunes = 80
	s = strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return -1
		}
		return r
	}, s)
	if r := []rune(s); len(r) > maxRunes {
		return string(r[:maxRunes-1]) + "…"
	}
	return s
}

// Duration rounds a duration for display.
func Duration(d time.Duration) string {
	if d < time.Second {
		return d.Round(time.Millisecond).String()
	}
	return d.Round(10 * time.Millisecond).String()
}

// PlainWriter removes control characters: names, labels and errors come from other hosts, which must not
// control the terminal.
type PlainWriter struct{ io.Writer }

// Write implements io.Writer.
func (w PlainWriter) Write(p []byte) (int, error) {
	if _, err := io.WriteString(w.Writer, sanitize.Text(string(p))); err != nil {
		return 0, err
	}
	return len(p), nil
}

// JSONLines prints a line of JSON for each element.
func JSONLines[T any](out io.Writer, all []T) error {
	for _, x := range all {
		if err := json.NewEncoder(out).Encode(x); err != nil {
			return err
		}
	}
	return nil
}

// Size returns a number of bytes with three digits and a unit.
func Size(bytes int64) string { return units.HumanSizeWithPrecision(float64(bytes), 3) }

// Table prints the header of a table, and returns the writer for its rows, whose cells tabs separate. It replaces control
// characters. The caller must flush it.
func Table(out io.Writer, header string) *tabwriter.Writer {
	w := tabwriter.NewWriter(PlainWriter{out}, 0, 0, 3, ' ', 0)
	fmt.Fprintln(w, header)
	return w
}
