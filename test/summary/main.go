// Command summary prints why the tests of a run have failed or else which were skipped, and counts all. Its input is the
// output of `go test -json` for all stages of the run, so a test that one stage skips and another runs is not listed.
package main

import (
	"encoding/json"
	"errors"
	"flag"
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

// The end of a log has room for so many failed tests, with so many lines each.
const maxFailures, maxLines = 4, 12

// event is a line of `go test -json`.
type event struct{ Action, Package, Test, Output string }

// logLine matches the first line of a message of a test.
var logLine = regexp.MustCompile(`^\s+\S+\.go:\d+: (.+)`)

// appendix matches the start of the commands and daemons' logs that follow a test's errors, and frame the lines of go test.
var appendix, frame = regexp.MustCompile(`\.go:\d+: --- `), regexp.MustCompile(`^\s*(=== |--- [A-Z]{4}: )`)

// summary is the outcome of a run.
type summary struct {
	passed, failed int                 // a package that fails without a failed test counts as one
	skipped        map[string][]string // the tests that were only ever skipped, by the last message of each
	failures       []string            // the name and the last messages of each failed test
}

func main() {
	brief := flag.Bool("brief", false, "do not list the skipped tests")
	flag.Parse()
	s, err := read(os.Stdin)
	if err != nil {
		log.Fatal(err)
	}
	if len(s.failures) > 0 {
		fmt.Print(strings.Join(s.failures[:min(len(s.failures), maxFailures)], ""))
	} else if !*brief {
		write(os.Stdout, s.skipped)
	}
	fmt.Println(s.counts())
}

func (s summary) counts() string {
	skipped := 0
	for _, names := range s.skipped {
		skipped += len(names)
	}
	return fmt.Sprintf("%d passed, %d failed, %d skipped", s.passed, s.failed, skipped)
}

func read(in io.Reader) (s summary, err error) {
	message, reason, ran := map[string]string{}, map[string]string{}, map[string]bool{}
	hasFailure := map[string]bool{} // by package
	output := map[string][]string{}
	for events := json.NewDecoder(in); ; {
		var e event
		if err := events.Decode(&e); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return s, err
		}
		if e.Action == "fail" && (e.Test != "" || !hasFailure[e.Package]) {
			s.failed++
			hasFailure[e.Package] = true
		}
		if e.Test == "" {
			continue
		}
		name := strings.TrimPrefix(e.Package, "github.com/skep-dev/skep/") + " " + e.Test
		switch e.Action {
		case "run":
			message[name], output[name] = "no reason is given", nil
		case "output":
			output[name] = append(output[name], e.Output)
			if m := logLine.FindStringSubmatch(e.Output); m != nil {
				message[name] = m[1]
			}
		case "skip":
			reason[name] = message[name]
		case "pass":
			s.passed++
			ran[name] = true
		case "fail":
			ran[name] = true
			if text := lastMessages(output[name]); text != "" {
				s.failures = append(s.failures, "Failed: "+name+"\n"+text)
			}
		}
	}
	s.skipped = map[string][]string{}
	for _, name := range slices.Sorted(maps.Keys(reason)) {
		if !ran[name] {
			s.skipped[reason[name]] = append(s.skipped[reason[name]], name)
		}
	}
	return s, nil
}

// lastMessages returns the end of what a test has printed before its appendix.
func lastMessages(lines []string) (text string) {
	if end := slices.IndexFunc(lines, appendix.MatchString); end >= 0 {
		lines = lines[:end]
	}
	lines = slices.DeleteFunc(lines, frame.MatchString)
	for _, line := range lines[max(0, len(lines)-maxLines):] {
		text += fmt.Sprintf("  %.250s\n", strings.TrimSpace(line))
	}
	return text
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
