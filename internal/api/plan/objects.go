package plan

import (
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/api/specdiff"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

func (p *Plan) networks(have *State) {
	for i := range p.Stack.Networks {
		want := &p.Stack.Networks[i]
		at := slices.IndexFunc(have.Networks, func(n network.Summary) bool { return n.Name == want.Name })
		if at < 0 {
			p.add(Step{Verb: skepapi.Create, Kind: skepapi.KindNetwork, Name: want.Name, Network: want})
			continue
		}
		s := Step{Verb: skepapi.Keep, Kind: skepapi.KindNetwork, Name: want.Name}
		if other := Differences(want, have.Networks[at]); len(other) > 0 {
			s.Warning = "stays as it is: a network cannot be changed, and the file differs in " + strings.Join(other, ", ")
		}
		p.add(s)
	}
}

// Differences returns the settings of a network that differ from the wanted ones.
func Differences(want *network.CreateRequest, have network.Summary) (out []string) {
	_, wantEncrypted := want.Options["encrypted"]
	_, isEncrypted := have.Options["encrypted"]
	for name, differs := range map[string]bool{
		"driver": want.Driver != have.Driver, "internal": want.Internal != have.Internal, "attachable": want.Attachable != have.Attachable,
		"its encryption": wantEncrypted != isEncrypted,
	} {
		if differs {
			out = append(out, name)
		}
	}
	for _, key := range slices.Concat(slices.Collect(maps.Keys(want.Options)), slices.Collect(maps.Keys(have.Options))) {
		setByDaemon := strings.HasPrefix(key, "skep.") || key == "com.docker.network.driver.overlay.vxlanid_list"
		if !setByDaemon && key != "encrypted" && want.Options[key] != have.Options[key] {
			out = append(out, "its option "+key)
		}
	}
	if want.IPAM != nil {
		for _, c := range want.IPAM.Config {
			if !slices.ContainsFunc(have.IPAM.Config, func(h network.IPAMConfig) bool { return fits(h.Subnet, c.Subnet) }) {
				out = append(out, "its subnet "+c.Subnet.String())
			}
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// fits reports whether a network has the wanted subnet. An unspecified address matches any subnet
// of that size: 0.0.0.0/24, for example.
func fits(subnet, want netip.Prefix) bool {
	if want.Addr().IsUnspecified() {
		return subnet.Addr().Is6() == want.Addr().Is6() && (want.Bits() == 0 || subnet.Bits() == want.Bits())
	}
	return !want.IsValid() || subnet == want
}

// payloads plans secrets or configs. Their names depend on their content, so existing ones have the
// right content.
func (p *Plan) payloads(kind skepapi.ObjectKind, want []compose.Payload, have []revision.Payload) {
	for i := range want {
		w := &want[i]
		at := slices.IndexFunc(have, func(h revision.Payload) bool { return h.Name == w.Name })
		if at < 0 {
			p.add(Step{Verb: skepapi.Create, Kind: kind, Name: w.Name, Payload: w})
			continue
		}
		h := have[at]
		current := revision.WithoutAuthor(h.Labels)
		dropClaims(current, w.Labels, claims(h.Labels), "")
		if c := specdiff.Changes(current, w.Labels); slices.ContainsFunc(c, func(c skepapi.FieldChange) bool { return c.Field != labels.StackSum }) {
			p.add(Step{Verb: skepapi.Update, Kind: kind, Name: w.Name, Changes: c, Payload: w, ID: h.ID, Version: h.Version})
			continue
		}
		p.add(Step{Verb: skepapi.Keep, Kind: kind, Name: w.Name})
	}
}

func (p *Plan) pruneNetworks(have *State, after []swarm.ServiceSpec) {
	for _, n := range have.Networks {
		wanted := slices.ContainsFunc(p.Stack.Networks, func(w network.CreateRequest) bool { return w.Name == n.Name }) ||
			slices.ContainsFunc(after, func(s swarm.ServiceSpec) bool {
				return slices.ContainsFunc(s.TaskTemplate.Networks, func(a swarm.NetworkAttachmentConfig) bool { return a.Target == n.ID || a.Target == n.Name })
			})
		if !wanted {
			p.add(Step{Verb: skepapi.Remove, Kind: skepapi.KindNetwork, Name: n.Name, ID: n.ID, created: n.Created})
		}
	}
}

// KeepOldVersions drops the steps that remove unused versions of secrets and configs. A change of values leaves such a
// version behind once no service can return to it.
func (p *Plan) KeepOldVersions() {
	p.Steps = slices.DeleteFunc(p.Steps, func(s Step) bool {
		return s.Verb == skepapi.Remove && (s.Kind == skepapi.KindSecret || s.Kind == skepapi.KindConfig)
	})
}

// removeUnused removes old versions of secrets or configs that no service, previous spec or
// revision uses. It leaves those without the checksum label, which a deploy of skep has not written.
func (p *Plan) removeUnused(kind skepapi.ObjectKind, have []revision.Payload, after []swarm.ServiceSpec, history []revision.Content) {
	needed := map[string]bool{}
	for _, s := range after {
		revision.AddReferences(s, needed)
	}
	for _, c := range append(slices.Clip(history), *p.Content) {
		stack := c.Stack
		for _, s := range stack.Services { // stack.Secrets and stack.Configs lack the external ones
			revision.AddReferences(s.Spec, needed)
		}
		for _, list := range [][]compose.Payload{stack.Secrets, stack.Configs} {
			for _, w := range list {
				needed[w.Name] = true
			}
		}
	}
	for _, h := range have {
		if h.Labels[labels.StackSum] != "" && !needed[h.Name] {
			p.add(Step{Verb: skepapi.Remove, Kind: kind, Name: h.Name, ID: h.ID, Why: "an old version that nothing uses", created: h.Created})
		}
	}
}
