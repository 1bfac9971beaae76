package reader

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
)

// foreignCheck keeps the variables that another client has stored from steering a deploy, which has the files, logins
// and rights of its user. The project must have the same outline with and without them.
type foreignCheck struct {
	name string
	src  compose.Source // without the variables that have passed
	want outline        // with all variables
	all  []string       // the names of those
}

// checkForeign returns an error if a variable that another client has stored changes more than harmless fields. want is
// the outline of src.
func checkForeign(ctx context.Context, name string, src compose.Source, want outline) error {
	// The site's host name becomes a plain variable, so that it can be removed like the others.
	src.Stored.Variables, src.Stored.Site = src.Stored.AllVariables(), cluster.StackSite{}
	c := &foreignCheck{name: name, src: src, want: want, all: slices.Collect(maps.Keys(src.Stored.Variables))}
	return c.remove(ctx, slices.Sorted(maps.Keys(src.Stored.Foreign)))
}

// remove takes variables out of c.src. If that changes the outline, it finds the variable that causes the change by
// bisection, and returns an error that names it.
func (c *foreignCheck) remove(ctx context.Context, names []string) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	vars := maps.Clone(c.src.Stored.Variables)
	for _, name := range names {
		delete(vars, name)
	}
	field, err := c.changedField(ctx, vars)
	if err != nil && len(names) == 1 { // the files need some value, as for ${NAME:?}
		vars[names[0]] = placeholder(c.src.Stored.Variables[names[0]])
		field, err = c.changedField(ctx, vars)
	}
	switch {
	case err == nil && field == "":
		c.src.Stored.Variables = vars
		return nil
	case len(names) > 1:
		if err := c.remove(ctx, names[:len(names)/2]); err != nil {
			return err
		}
		return c.remove(ctx, names[len(names)/2:])
	case err != nil:
		field = "how the files are read"
	}
	return errs.Invalidf("the stack's variable %s was set by %s, and would choose %.200s. Check its value with "+
		"'skep stack set STACK'. To accept it, store it yourself or set it in your shell; to reject it, add --rm %[1]s",
		names[0], c.src.Stored.Foreign[names[0]], field)
}

// changedField returns the first field of the outline that changes if vars replace the stored variables, or "".
func (c *foreignCheck) changedField(ctx context.Context, vars map[string]string) (string, error) {
	src := c.src
	src.Stored.Variables = vars
	p := newProject(src)
	p.removed = c.all
	if _, err := parseFiles(ctx, p, c.name, src); err != nil {
		return "", err
	}
	return p.outline.difference(c.want), nil
}

// placeholder returns another value that is valid in all harmless fields: as a tag, port, size or count.
func placeholder(value string) string {
	if strings.Contains(value, "54321") {
		return "12345"
	}
	return "54321"
}
