package stack

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
)

// pathOf returns the path of a route about a stack.
func pathOf(stack, route string) string { return "/skep/stacks/" + url.PathEscape(stack) + "/" + route }

// readStored returns what the swarm adds to the files of a stack. That is nothing for clients that cannot deploy, and
// with Docker's daemon, beside which `stack config` works too.
func readStored(ctx context.Context, api client.APIClient, stack string) (in skepapi.DeployInput, err error) {
	if stackName.MatchString(stack) {
		err = rawapi.CallJSON(ctx, api, "GET", pathOf(stack, "values?reveal=1"), nil, &in)
	}
	if errdefs.IsNotImplemented(err) || errdefs.IsPermissionDenied(err) {
		return in, nil
	}
	return in, err
}

// loadStored is load with what the swarm adds. An error of the swarm is kept in storedErr, so that errors in the files
// are reported first.
func (f *sourceFlags) loadStored(ctx context.Context, user caller, stack string) (files compose.Files, err error) {
	name := stack
	if f.Contents = map[string][]byte{}; name == "" {
		if name, err = f.projectName(ctx, user); err != nil {
			return nil, err
		}
	}
	f.Name = name
	if f.onName != nil && stackName.MatchString(name) {
		f.onName(name)
	}
	f.Stored, f.storedErr = readStored(ctx, user.api, name)
	if f.Stored.StackValues, err = f.values.Apply(f.Stored.StackValues); err != nil {
		return nil, err
	}
	return f.loadWithValues(ctx, user, stack, name)
}

// projectName returns the name that the files give the stack, or "".
func (f *sourceFlags) projectName(ctx context.Context, user caller) (string, error) {
	f.Contents = map[string][]byte{}
	first := sourceFlags{Source: f.Source, reader: f.reader}
	first.NameOnly = true
	files, err := first.load(ctx, user, "")
	if err != nil {
		return "", err
	}
	return files.Name(), nil
}

// loadWithValues reads the files with f.Stored, which must have the values of the stack called name. stack is the name
// that the user has given, or "".
func (f *sourceFlags) loadWithValues(ctx context.Context, user caller, stack, name string) (files compose.Files, err error) {
	if !f.Cloned { // another client may have stored a variable such as COMPOSE_FILE, and must not choose files of this computer
		maps.DeleteFunc(f.Stored.Variables, func(name, _ string) bool { return strings.HasPrefix(name, "COMPOSE_") && name != "COMPOSE_PROFILES" })
	}
	if names := slices.AppendSeq(slices.Collect(maps.Keys(f.Stored.Variables)), maps.Keys(f.Stored.Secrets)); len(names) > 0 && !f.Pasted {
		slices.Sort(names)
		fmt.Fprintln(user.notes, "Values of the stack:", strings.Join(names, ", "))
	}
	if f.Stored.Follows && !f.Cloned && !f.builds.diff {
		fmt.Fprintf(user.notes, "Stack %s follows git: the next commit replaces this deploy.\n", name)
	}
	seal, err := f.selectForeign(ctx, user.api, name)
	if err != nil {
		return nil, err
	}
	if files, err = f.load(ctx, user, stack); err != nil && f.onName != nil && ctx.Err() == nil {
		// onName is set only for a deploy or diff. Those record what is missing as obstacles, and go on to find all others.
		f.Lenient, f.strictErr = true, err
		if files, err = f.load(ctx, user, cmp.Or(stack, name)); err != nil {
			err = f.strictErr
		}
	}
	if err != nil {
		return nil, err
	}
	// Values that a limited client may have stored must not redirect the deploy to another stack, where it has no rights.
	if stack == "" && files.Name() != name && (seal != nil || len(f.Stored.Foreign) > 0) {
		return nil, errs.Invalidf("the values of the stack %s would change its name to %s: give the name as the last argument",
			name, files.Name())
	}
	return files, nil
}

// selectForeign leaves in Stored.Foreign the variables that a limited client may have stored, and that the reader of the
// Compose files must therefore check. It returns the stack's seal, or nil if the stack has no seal or no stored values.
func (f *sourceFlags) selectForeign(ctx context.Context, api client.APIClient, stack string) (*cluster.Seal, error) {
	in := &f.Stored
	if in.IsZero() {
		return nil, nil
	}
	seal, err := readSeal(ctx, api, stack)
	if seal != nil && f.Cloned { // the job has no files, logins or rights that the stack's clients lack
		in.Foreign = nil
	}
	maps.DeleteFunc(in.Foreign, func(name, _ string) bool { return f.values.Sets(in.StackValues, name) })
	return seal, err
}
