package stacks

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"maps"
	"reflect"
	"slices"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// Values returns what a deploy of a stack adds to its files. Another client's stack looks like one without values.
func (a *API) Values(ctx context.Context, c cluster.StackCall[skepapi.ValuesQuery]) (skepapi.DeployInput, error) {
	return calls.Ask(ctx, a.calls, "stack.values", c, a.values)
}

func (a *API) values(_ context.Context, c cluster.StackCall[skepapi.ValuesQuery]) (in skepapi.DeployInput, _ error) {
	v := a.calls.Store.View()
	s := cmp.Or(store.Stacks.Get(v, c.Stack), &cluster.Stack{})
	if !c.Rights.HasStack(c.Stack) {
		return in, nil
	}

	in = inputOf(v, s)
	switch {
	case s.Preview != nil:
	case c.Body.Previews:
		in.StackValues, in.AgeKey = s.PreviewValues, s.PreviewAgeKey
	default:
		in.DefaultHost, in.NoDefaultHost = offeredHost(v, c)
	}
	if s.Preview != nil || !c.Body.Previews {
		in.Pending, in.Deployed = a.Revisions.PendingValues(v, s, in.StackValues)
	}

	in.Foreign = foreignVariables(in.StackValues, s.Seal != nil, c)
	in.Writers = nil
	if g := v.Gateway(); g != nil {
		settings, _ := cluster.GatewaySettingsIn(&g.Spec.TaskTemplate) // package control has checked them
		in.LocalCA = settings.Directory == "" || settings.Routing.Issuer == labels.TLSLocal
	}
	if !c.Body.Reveal {
		in.Secrets, in.AgeKey = onlyNames(in.Secrets), ""
	}
	if !c.Body.Reveal || c.Who != cluster.JobClient(c.Stack) {
		in.Logins = onlyNames(in.Logins)
	}

	return in, nil
}

// inputOf returns the values and keys of a stack. A preview has those that its stack has for previews.
func inputOf(v store.View, s *cluster.Stack) skepapi.DeployInput {
	in := skepapi.DeployInput{StackValues: s.Values, AgeKey: s.AgeKey, Preview: s.Preview, Expires: s.Expires, Follows: s.Follow != nil}
	if s.Preview == nil {
		in.Site = freeSite(v, s)
		return in
	}

	of := cmp.Or(store.Stacks.Get(v, s.Preview.Of), &cluster.Stack{})
	in.StackValues, in.AgeKey, in.Site = of.PreviewValues, of.PreviewAgeKey, of.Values.Site
	in.Site.HostName = s.Preview.HostName

	if generated := s.Values.Variables; len(generated) > 0 {
		in.Variables = maps.Collect(maps.All(in.Variables))
		maps.Copy(in.Variables, generated)
	}

	return in
}

func onlyNames(all map[string][]byte) map[string][]byte {
	names := map[string][]byte{}
	for name := range all {
		names[name] = nil
	}
	return names
}

// SetValues changes the values of a stack or of its previews.
func (a *API) SetValues(ctx context.Context, c cluster.StackCall[skepapi.ValuesChange]) (struct{}, error) {
	return calls.Ask(ctx, a.calls, "stack.set", c, a.setValues)
}

func (a *API) setValues(ctx context.Context, c cluster.StackCall[skepapi.ValuesChange]) (struct{}, error) {
	return struct{}{}, a.editValues(ctx, c.Stack, c.Rights, func(v store.View, s *cluster.Stack) (err error) {
		if err := s.CheckClient(c.Rights, "set its values"); err != nil {
			return err
		}
		switch onlyGenerates := reflect.DeepEqual(c.Body, skepapi.ValuesChange{Generate: c.Body.Generate}) && len(c.Body.Generate) > 0; {
		case s.Preview != nil && !onlyGenerates:
			return errs.Conflictf("the stack %s is a preview: use 'skep stack set --previews %s'", s.Name, s.Preview.Of)
		case c.Body.Previews && (len(c.Body.Generate) > 0 || c.Body.UseDefaultHost):
			return errs.Invalidf("each preview gets its own host name and generated values")
		case c.Body.Previews:
			s.PreviewValues, err = applyChange(s.PreviewValues, c)
			return err
		}
		if s.Values, err = applyChange(s.Values, withGenerated(c, s.Values)); err != nil {
			return err
		}
		s.Undone = slices.DeleteFunc(slices.Clone(s.Undone), func(name string) bool {
			_, variable := c.Body.Variables[name]
			_, secret := c.Body.Secrets[name]
			return variable || secret
		})

		host := cmp.Or(c.Body.Site, &cluster.StackSite{}).HostName
		if offered, _ := offeredHost(v, c); offered != "" && (c.Body.UseDefaultHost || host == offered) {
			return allowDefaultHost(v, s)
		} else if host != "" && s.Seal != nil && !s.Seal.HasHostName(host) {
			return errs.Invalidf("the seal must have the host name. An admin adds it with: skep stack seal %s --host-name %s", s.Name, host)
		}
		return nil
	})
}

// generatedBytes is the length of a generated value before it is written in hexadecimal, which is safe in URLs and commands.
const generatedBytes = 32

// withGenerated returns c with a random value for each variable in c.Body.Generate that has no value in stored or in c.
func withGenerated(c cluster.StackCall[skepapi.ValuesChange], stored cluster.StackValues) cluster.StackCall[skepapi.ValuesChange] {
	c.Body.Variables = maps.Collect(maps.All(c.Body.Variables))
	for _, name := range c.Body.Generate {
		if stored.Variables[name] == "" && c.Body.Variables[name] == nil {
			value := make([]byte, generatedBytes)
			rand.Read(value)
			c.Body.Variables[name] = new(hex.EncodeToString(value))
		}
	}
	return c
}

// ValuesChanged reports whether the stored variables or secrets of a stack differ from those that run.
func ValuesChanged(v store.View, s *cluster.Stack) bool {
	stored, running := inputOf(v, s), s.Running
	for key, secret := range running.Secrets {
		if !bytes.Equal(secret.Data, stored.Secrets[key]) {
			return true
		}
	}

	return !maps.Equal(stored.AllVariables(), running.AllVariables())
}
