package migrate

import (
	"errors"
	"fmt"
	"time"
)

// checkResume reports whether the phases of the nodes show a switch that Run must go on with. It returns an error if
// another command must go on instead.
func checkResume(m *migration) (begun bool, err error) {
	switch {
	case m.isClosed() && !m.reached(ready, switching):
		return false, errors.New("this migration is being finished: go on with " + m.command("finish"))
	case m.reached(undoing):
		return false, errors.New("this migration is being undone: go on with " + m.command("undo"))
	}
	return m.reached(switching) || m.hasServed(), nil
}

var errClosed = errors.New("there is no way back: `skep migrate finish` has taken volumes from Docker")

// checkUndo returns an error if the way back is closed.
func checkUndo(m *migration, now time.Time) error {
	switch {
	case m.isClosed():
		return errClosed
	case m.Swarm != nil && now.After(m.undoDeadline()):
		return fmt.Errorf("there is no way back: a certificate of Docker has expired on %s", m.undoDeadline().Format(dateLayout))
	}
	return nil
}

// checkFinish returns an error unless skep serves on all hosts that are present.
func checkFinish(m *migration) error {
	switch notServing := only(m.present(), func(n *node) bool { return !n.serves() }); {
	case len(notServing) == 0:
		return nil
	case m.isClosed():
		return fmt.Errorf("%s does not run skep yet: go on with %s", notServing[0].Name, m.command("run"))
	}
	return errors.New("skep does not serve on all hosts: go on with " + m.command("run") + " or " + m.command("undo"))
}
