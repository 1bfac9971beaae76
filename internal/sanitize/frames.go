package sanitize

import (
	"fmt"
	"regexp"
)

// CrashLines is how many lines of a log to read for EndOfLog.
const CrashLines = 300

const (
	quotedLines  = 20
	quotedBytes  = 3000
	quotedFrames = 2 // of each stack trace
)

// stackFrame matches a frame as Node.js, the JVM, .NET and Ruby print it, which is below the message.
var stackFrame = regexp.MustCompile(`^\s+(at \S|from \S+:\d)`)

// IsStackFrame reports whether a line of a log is a frame of a stack trace.
func IsStackFrame(line string) bool { return stackFrame.MatchString(line) }

// EndOfLog returns the last lines of a log, for the report of a crash. It shortens stack traces, so that they do not push
// their messages out.
func EndOfLog(log []string) (lines []string) {
	frames := 0
	for _, line := range log {
		if IsStackFrame(line) {
			frames++
		} else {
			frames = 0
		}

		if frames <= quotedFrames+1 {
			lines = append(lines, line)
		} else {
			lines[len(lines)-1] = fmt.Sprintf("    (%d more frames)", frames-quotedFrames)
		}
	}

	lines = lines[max(0, len(lines)-quotedLines):]
	size := 0
	for i := len(lines) - 1; i >= 0; i-- {
		size += len(lines[i])
		if size > quotedBytes && i < len(lines)-1 {
			return lines[i+1:]
		}
	}

	return lines
}

var errorWords = regexp.MustCompile(`(Error|Exception)\b|(?i)\b(errors?|exception|err|fatal|panic|crit|critical|emerg|alert|failed|refused|denied|timeout|timed out|cannot)\b`)

// HasErrorWord reports whether a line of a log looks like an error. It only serves to choose the lines to show.
func HasErrorWord(line string) bool { return errorWords.MatchString(line) }
