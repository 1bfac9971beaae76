package stacks

import (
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
	in = skepapi.DeployInput{StackValues: s.Values, AgeKey: s.AgeKey, Preview: s.Preview, Expires: s.Expires, Follows: s.Follow != nil}
	if s.Preview != nil {
		of := cmp.Or(store.Stacks.Get(v, s.Preview.Of), &cluster.Stack{})
		in.StackValues, in.AgeKey, in.Site = of.PreviewValues, of.PreviewAgeKey, of.Values.Site
		in.Site.HostName = s.Preview.HostName
		if generated := s.Values.Variables; len(generated) > 0 {
			in.Variables = maps.Collect(maps.All(in.Variables))
			maps.Copy(in.Variables, generated)
		}
	} else if c.Body.Previews {
		in.StackValues, in.AgeKey = s.PreviewValues, s.PreviewAgeKey
	} else {
		in.DefaultHost, in.NoDefaultHost = defaultHost(v, c.Stack)
	}
	in.Foreign = foreignVariables(in.StackValues, s.Seal != nil, c)
	in.Writers = nil
	if g := v.Gateway(); g != nil {
		settings, _ := cluster.GatewaySettingsIn(&g.Spec.TaskTemplate) // package control has checked them
		in.LocalCA = settings.Directory == "" || settings.Routing.Issuer == labels.TLSLocal
	}
	if !c.Body.Reveal {
		in.Secrets, in.Logins, in.AgeKey = onlyNames(in.Secrets), onlyNames(in.Logins), ""
	}
	return in, nil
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
	return struct{}{}, Edit(ctx, a.calls, c.Stack, func(v store.View, s *cluster.Stack) (err error) {
		if err := checkClient(c.Rights, s, "set its values"); err != nil {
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
		before := s.Values
		if s.Values, err = applyChange(s.Values, withGenerated(c, s.Values)); err != nil {
			return err
		}
		if s.Revision > 0 {
			s.ChangedValues = changedValues(s.ChangedValues, before, s.Values)
		}
		host := cmp.Or(c.Body.Site, &cluster.StackSite{}).HostName
		if offered, _ := defaultHost(v, s.Name); c.Body.UseDefaultHost || host != "" && host == offered {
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

// changedValues returns earlier with the names of the variables and secrets that differ, sorted and at most 50.
func changedValues(earlier []string, before, after cluster.StackValues) []string {
	const most = 50

	flat := func(v cluster.StackValues) map[string]string {
		all := v.AllVariables()
		for name, secret := range v.Secrets {
			all[name] += "\x00" + string(secret)
		}
		return all
	}

	names, old, next := slices.Clone(earlier), flat(before), flat(after)
	for _, name := range slices.Concat(slices.Collect(maps.Keys(old)), slices.Collect(maps.Keys(next))) {
		if old[name] != next[name] {
			names = append(names, name)
		}
	}

	slices.Sort(names)
	names = slices.Compact(names)

	return names[:min(len(names), most)]
}
