package cli

import (
	"io"

	"github.com/skep-dev/skep/internal/sanitize"
)

// printsControlChars are the commands that write control characters to the terminal. They print only checked text of
// this host, or remove control characters themselves.
var printsControlChars = map[string]bool{"images": true, "image ls": true, "stack diff": true}

// printsRemoteText are the names of commands that print text of the daemon and of other hosts, and no control
// characters.
var printsRemoteText = map[string]bool{
	"ls": true, "ps": true, "services": true, "inspect": true, "info": true, "version": true, "events": true,
	"top": true, "history": true, "search": true, "port": true, "diff": true, "doctor": true, "trace": true,
}

// plainWriter removes control characters: names, labels and errors come from other hosts, which must not
// control the terminal.
type plainWriter struct{ io.Writer }

func (w plainWriter) Write(p []byte) (int, error) {
	if _, err := io.WriteString(w.Writer, sanitize.Text(string(p))); err != nil {
		return 0, err
	}
	return len(p), nil
}
