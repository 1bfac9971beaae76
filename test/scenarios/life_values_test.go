package scenarios

import (
	"fmt"
	"maps"
	"strings"
)

const defaultColor = "white"

// appValues are the values of the stack. All but the status and the default color have valueMarker.
type appValues struct {
	color  string // in the environment; it is not stored while it is defaultColor
	key    string // in commands, health checks, hooks and labels
	token  string // a secret; only some stacks have it, since its checksum takes time
	status string // with which the site answers; it is not stored while it is empty
}

// byName returns the values that are stored, by their names.
func (v appValues) byName() map[string]string {
	all := map[string]string{"COLOR": v.color, "KEY": v.key, "token": v.token, "STATUS": v.status}
	maps.DeleteFunc(all, func(_, value string) bool { return value == "" || value == defaultColor })

	return all
}

func (l *life) newValue() string {
	l.newest++
	return fmt.Sprint(valueMarker, l.newest)
}

func (l *life) storeFirstValues() {
	l.stored = appValues{color: defaultColor, key: l.newValue()}
	line := "stack set shop KEY=" + l.stored.key
	if l.oneIn(3) {
		l.stored.token = l.newValue()
		line += " --secret token=" + l.File(l.stored.token)
	}

	l.must(line)
}

// setValues changes some of l.stored, and returns the command that stores them.
func (l *life) setValues() string {
	line, chosen := "stack set shop", 1+l.IntN(3) // a bit for each value
	if l.stored.token != "" {
		chosen = 1 + l.IntN(7)
	}

	if chosen&1 != 0 {
		l.stored.color = l.newValue()
		line += " COLOR=" + l.stored.color
	}
	if chosen&2 != 0 {
		l.stored.key = l.newValue()
		line += " KEY=" + l.stored.key
	}
	if chosen&4 != 0 {
		l.stored.token = l.newValue()
		line += " --secret token=" + l.File(l.stored.token)
	}

	return line
}

// storeValues leaves values pending for a later step.
func (l *life) storeValues() { l.must(l.setValues()) }

// changeValues applies new values in one of the ways to do that, and perhaps rolls back.
func (l *life) changeValues() {
	set := l.setValues()
	c := stackChange{line: "stack set shop --apply", intended: l.live, mustSucceed: true}
	c.intended.values = l.stored

	switch l.IntN(4) {
	case 0:
		c.line = set + " --apply"
		l.change(c)
	case 1:
		l.must(set)
		l.change(l.perhapsDisturb(c))
	case 2:
		l.must(set)
		l.restart()
	default:
		l.must(set)
		c.line = "stack redeploy --current shop"
		if l.repository == nil {
			c.line = l.publish(c.intended)
		}
		l.change(l.perhapsDisturb(c))
	}

	if l.oneIn(3) {
		l.checkShown()
		l.rollBack()
	}
}

// applyBadValue has a change of values undone, perhaps restarts or rolls back while they are pending, and corrects them.
func (l *life) applyBadValue() {
	l.must(l.setValues() + " STATUS=500")
	l.stored.status = "500"

	c := stackChange{line: "stack set shop --apply", intended: l.live}
	c.intended.values, c.intended.flaw = l.stored, valueIsBad
	l.change(l.perhapsDisturb(c))
	l.checkShown()

	switch l.IntN(3) {
	case 0:
		l.rollBack()
	case 1:
		if strings.Contains(l.Do("m1", "stack set shop"), "was rolled back") { // a fault may have stopped the command earlier
			l.restart()
		}
	}

	l.must("stack set shop STATUS=200")
	l.stored.status = "200"
	if l.oneIn(2) {
		c = stackChange{line: "stack set shop --apply", intended: l.live, mustSucceed: true}
		c.intended.values = l.stored
		l.change(c)
	}
}
