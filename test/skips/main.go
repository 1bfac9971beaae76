// Command skips prints the tests that a run has not shown, by their reasons. Its input is the output of `go test -json`
// for all stages of the run, so a test that one stage skips and another runs is not listed.
package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
)

// maxNames is how many tests are named for one reason. Only -short skips more.
const maxNames = 20

// event is a line of `go test -json`.
type event struct{ Action, Package, Test, Output string }

// logLine matches the first line of a message of a test.
var logLine = regexp.MustCompile(`^\s+\S+\.go:\d+: (.+)`)

func main() {
	skipped, err := read(os.Stdin)
	if err != nil {
		log.Fatal(err)
	}
	write(os.Stdout, skipped)
}

// read returns the names of the tests that were only ever skipped, by the last message of each.
func read(in io.Reader) (map[string][]string, error) {
	message, reason, ran := map[string]string{}, map[string]string{}, map[string]bool{}
	for events := json.NewDecoder(in); ; {
		var e event
		if err := events.Decode(&e); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return nil, err
		}
		if e.Test == "" {
			continue
		}
		name := strings.TrimPrefix(e.Package, "github.com/skep-dev/skep/") + " " + e.Test
		switch e.Action {
		case "run":
			message[name] = "no reason is given"
		case "output":
			if m := logLine.FindStringSubmatch(e.Output); m != nil {
				message[name] = m[1]
			}
		case "skip":
			reason[name] = message[name]
		case "pass", "fail":
			ran[name] = true
		}
	}
	skipped := map[string][]string{}
	for _, name := range slices.Sorted(maps.Keys(reason)) {
		if !ran[name] {
			skipped[reason[name]] = append(skipped[reason[name]], name)
		}
	}
	return skipped, nil
}

func write(out io.Writer, skipped map[string][]string) {
	if len(skipped) == 0 {
		fmt.Fprintln(out, "No test was skipped.")
		return
	}
	fmt.Fprintln(out, "Skipped, and why:")
	for _, reason := range slices.Sorted(maps.Keys(skipped)) {
		fmt.Fprintf(out, "  %s\n", reason)
		names := skipped[reason]
		if len(names) > maxNames {
			names = []string{fmt.Sprint(len(names), " tests")}
		}
		for _, name := range names {
			fmt.Fprintf(out, "      %s\n", name)
		}
	}
}
