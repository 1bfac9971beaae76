package stack

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/mount"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// generate has the managers make the random values that the files ask for, and reports whether the files must be read
// again. It makes no value for a service that already has data, such as a database that still expects its old password.
func (f *sourceFlags) generate(ctx context.Context, user caller, want *compose.Stack) (again bool, err error) {
	if len(want.ToGenerate) == 0 || len(want.Obstacles) > 0 {
		return false, nil
	}
	var volumes []skepapi.NodeVolume
	if err := rawapi.GetJSON(ctx, user.api, "/skep/volumes", &volumes); err != nil {
		return false, fmt.Errorf("x-skep.generate: %w", err)
	}
	var change skepapi.ValuesChange
	var refusals []error
	for _, g := range want.ToGenerate {
		switch data := existingData(want, g, volumes, f.facts); {
		case data == "":
			change.Generate = append(change.Generate, g.Name)
		case g.InEnvFile: // the data may need the value in .env, so that one stays
			f.NotGenerated, again = append(f.NotGenerated, g.Name), true
		default:
			refusals = append(refusals, errs.Conflictf("%s is not generated, because %s exists already and may need its former value. "+
				"Store that, or a new one if it had none, with: skep stack set %s %[1]s=VALUE", g.Name, data, want.Name))
		}
	}
	if refusals != nil || len(change.Generate) == 0 || f.builds.dryRun {
		return again, errors.Join(refusals...)
	}
	if err := rawapi.CallJSON(ctx, user.api, "POST", pathOf(want.Name, "values"), change, nil); err != nil {
		return false, fmt.Errorf("x-skep.generate: %w", err)
	}
	stored, err := readStored(ctx, user.api, want.Name)
	if err != nil {
		return false, err
	}
	if f.Stored.Variables == nil {
		f.Stored.Variables = map[string]string{}
	}
	for _, name := range change.Generate {
		if stored.Variables[name] == "" {
			return false, errs.Conflictf("x-skep.generate: another client has removed %s meanwhile: deploy again", name)
		}
		f.Stored.Variables[name] = stored.Variables[name]
	}
	fmt.Fprintf(user.out, "Generated %s. 'skep stack set %s' shows the values of the stack.\n", strings.Join(change.Generate, ", "), want.Name)
	return true, nil
}

// existingData describes data that may depend on the former value of g, such as "the volume shop_db", or returns "". It
// looks at each service that gets the value, except as the password in a URL: such a service is a client, whose own data
// does not depend on it. want must not be translated yet.
func existingData(want *compose.Stack, g compose.Generated, volumes []skepapi.NodeVolume, facts *swarmFacts) string {
	inURL := regexp.MustCompile(`://[^/@\s]*:` + regexp.QuoteMeta(g.Placeholder()) + `@`)
	hasValue := func(text []byte) bool {
		return strings.Contains(inURL.ReplaceAllString(string(text), ""), g.Placeholder())
	}
	for _, s := range want.Services {
		c := s.Spec.TaskTemplate.ContainerSpec
		specJSON, _ := json.Marshal(c) // it has only plain values
		// inPayload reports whether a secret or config has the value, and the service refers to it.
		inPayload := func(p compose.Payload) bool {
			return hasValue(p.Data) && strings.Contains(string(specJSON), `"`+p.Name+`"`)
		}
		if !hasValue(specJSON) && !slices.ContainsFunc(want.Secrets, inPayload) && !slices.ContainsFunc(want.Configs, inPayload) {
			continue
		}
		for _, v := range volumes {
			mounted := slices.ContainsFunc(c.Mounts, func(m mount.Mount) bool {
				// The translation will replace a bind mount with the volume or copy that the stack has at its target.
				replacesBind := m.Type == mount.TypeBind && v.Target == m.Target && v.Labels[compose.LabelStack] == want.Name
				return !m.ReadOnly && (v.Name == m.Source || v.Name == compose.Scoped(want.Name, m.Source) || replacesBind)
			})
			if mounted || slices.Contains(v.Services, s.Spec.Name) {
				return "the volume " + v.Name
			}
		}
		if old := facts.state.Service(s.Spec.Name); old != nil {
			for _, m := range cluster.MountsOf(&old.Spec) { // such as a folder of a node, or a volume of a plugin
				if !m.ReadOnly && (m.Type == mount.TypeBind || m.Type == mount.TypeVolume && !cluster.OnNodeDisk(m)) {
					return "the data of " + s.Spec.Name + " in " + m.Target
				}
			}
		}
	}
	return ""
}

// useDefaultHost has the managers add the swarm's default host name to the seal of a stack that has asked for it.
func (f *sourceFlags) useDefaultHost(ctx context.Context, user caller, want *compose.Stack) error {
	host, seal := f.Stored.DefaultHost, f.facts.Seal
	if want.Site == "" || seal == nil || host == "" || seal.HasHostName(host) || f.builds.dryRun ||
		!slices.ContainsFunc(want.Services, func(s compose.Service) bool { return s.Spec.Labels[labels.HTTPHost] == host }) {
		return nil
	}
	return rawapi.CallJSON(ctx, user.api, "POST", pathOf(want.Name, "values"), skepapi.ValuesChange{UseDefaultHost: true}, nil)
}
