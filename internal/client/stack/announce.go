package stack

import (
	"fmt"
	"io"
	"time"
)

// Announce prints a line unless stop is called within two seconds. After stop it prints nothing.
func Announce(w io.Writer, line string) (stop func()) {
	printed := make(chan struct{})
	timer := time.AfterFunc(2*time.Second, func() {
		fmt.Fprintln(w, line)
		close(printed)
	})
	return func() {
		if !timer.Stop() {
			<-printed
		}
	}
}
