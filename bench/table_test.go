package main

import (
	"os"
	"slices"
	"strings"
	"testing"
)

func TestAmount(t *testing.T) {
	for _, c := range []struct {
		value      float64
		unit, want string
	}{
		{0, "", "0"}, {0.07342, "s", "0.0734 s"}, {1.0021, "MB", "1.00 MB"}, {12.04, "CPU s", "12.0 s"},
		{396, "bytes", "396 bytes"}, {4403.2, "1/s", "4,400"}, {1234567, "1/s", "1,230,000"}, {0.9999, "s", "1.000 s"},
	} {
		if got := amount(c.value, c.unit); got != c.want {
			t.Errorf("%v %s: %q, want %q", c.value, c.unit, got, c.want)
		}
	}
}

// TestLines: each line of the table names an existing measurement.
func TestLines(t *testing.T) {
	for _, l := range lines {
		if l.name != "" && !slices.ContainsFunc(measurements(), func(m measurement) bool { return m.name == l.name }) {
			t.Errorf("%s: no measurement %q", l.text, l.name)
		}
	}
}

func TestTheReadmeHasTheFiguresOfTheTable(t *testing.T) {
	table := func(page string) string {
		text, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		return string(generatedTable.Find(text))
	}
	all, headlines := table("../docs/reference/benchmarks.md"), table("../README.md")
	for _, l := range lines {
		_, cells, _ := strings.Cut(headlines, "\n| "+l.text+" |")
		cells, _, _ = strings.Cut(cells, "\n")
		if l.headline && (cells == "" || !strings.Contains(all, "| "+l.text+" |"+cells)) {
			t.Errorf("%s: the README has %q, which is not in the table", l.text, cells)
		}
	}
}
