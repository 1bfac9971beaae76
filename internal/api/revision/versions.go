package revision

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"maps"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/swarm"
	"golang.org/x/crypto/scrypt"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/limit/workfactor"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// The content of secrets and configs cannot change, so new content needs a new object: a version.
// The first version has the plain name, as in Docker, and later ones have the checksum of their
// content as a suffix. Services refer to a version, so a change only updates the services that use
// it.

const (
	maxName  = 64 // of a secret or config
	sumBytes = 6
)

// SetSums sets the checksums of secrets and configs.
func SetSums(want *compose.Stack, swarmID string) error {
	for i, p := range want.Secrets {
		sum, err := SecretSum(p.Data, p.Name, swarmID)
		if err != nil {
			return err
		}
		want.Secrets[i].Sum = sum
	}

	for i, p := range want.Configs {
		want.Configs[i].Sum = ConfigSum(p.Data)
	}
	return nil
}

// AssumeUnchanged gives the unread secrets of a stack the checksums that they have in its live revision.
func AssumeUnchanged(want *compose.Stack, have *State) {
	for _, live := range cmp.Or(have.Live().Stack, &compose.Stack{}).Secrets {
		for i, p := range want.Secrets {
			if p.Unread && p.Name == PlainName(&live) {
				want.Secrets[i].Sum = live.Sum
			}
		}
	}
}

// SecretSum returns the checksum of a secret, which users can read who cannot read the secret. So it is expensive to
// compute and depends on the swarm and the name, which makes guessing the content impractical.
func SecretSum(data []byte, name, swarmID string) (string, error) {
	const blockSize, parallelism = 8, 1 // scrypt's r and p; other values would change all stored sums
	cost := workfactor.Get().SecretSum

	sum, err := scrypt.Key(data, []byte(swarmID+"/"+name), cost, blockSize, parallelism, sumBytes)
	return hex.EncodeToString(sum), err
}

// PlainName returns the name of the first version of a secret or config.
func PlainName(p *compose.Payload) string { return strings.TrimSuffix(p.Name, "-"+p.Sum) }

// ConfigSum returns the checksum of data that is not secret.
func ConfigSum(data []byte) string {
	sum := sha256.Sum256(data)
	return hex.EncodeToString(sum[:sumBytes])
}

// WithVersionNames returns the stack with the names of versions instead of the plain ones. Existing
// versions keep their names.
func WithVersionNames(want *compose.Stack, have *State) *compose.Stack {
	out := *want
	var secrets, configs map[string]string
	out.Secrets, secrets = versions(want.Secrets, have.Secrets)
	out.Configs, configs = versions(want.Configs, have.Configs)
	out.Services = slices.Clone(want.Services)
	for i, s := range out.Services {
		c := *s.Spec.TaskTemplate.ContainerSpec
		c.Secrets, c.Configs = withSecretNames(c.Secrets, secrets), slices.Clone(c.Configs)
		for j, ref := range c.Configs {
			if name := configs[ref.ConfigName]; name != "" {
				c.Configs[j] = &swarm.ConfigReference{File: ref.File, ConfigName: name}
			}
		}
		out.Services[i].Spec.TaskTemplate.ContainerSpec = &c
	}
	return &out
}

// withSecretNames returns a copy of references with the new names of those secrets that have one.
func withSecretNames(refs []*swarm.SecretReference, names map[string]string) []*swarm.SecretReference {
	refs = slices.Clone(refs)
	for i, ref := range refs {
		if name := names[ref.SecretName]; name != "" {
			refs[i] = &swarm.SecretReference{File: ref.File, SecretName: name}
		}
	}

	return refs
}

func versions(want []compose.Payload, have []Payload) (out []compose.Payload, byName map[string]string) {
	byName = map[string]string{}
	for _, p := range want {
		name := versionName(p, have)
		byName[p.Name] = name
		p.Name = name
		out = append(out, p)
	}
	return out, byName
}

// versionName returns the name of the secret or config with this content, whether it exists or not.
func versionName(p compose.Payload, have []Payload) string {
	long, taken := p.Name[:min(len(p.Name), maxName-1-len(p.Sum))]+"-"+p.Sum, false
	for _, h := range have {
		if h.Sum == p.Sum && (h.Name == p.Name || h.Name == long) {
			return h.Name
		}
		taken = taken || h.Name == p.Name
	}
	if taken {
		return long
	}
	return p.Name
}

// LabelsWithSum returns the labels of a secret or config, including the checksum of its content.
func LabelsWithSum(p *compose.Payload) map[string]string {
	out := map[string]string{} // a stored revision may have no labels
	maps.Copy(out, p.Labels)
	out[labels.StackSum] = p.Sum
	return out
}

// AddReferences adds the names of the secrets and configs of a spec to needed.
func AddReferences(s swarm.ServiceSpec, needed map[string]bool) {
	if c := s.TaskTemplate.ContainerSpec; c != nil {
		for _, ref := range c.Secrets {
			needed[ref.SecretName] = true
		}
		for _, ref := range c.Configs {
			needed[ref.ConfigName] = true
		}
	}
}

// SecretSpec returns the spec of a secret of a stack.
func SecretSpec(p *compose.Payload) swarm.SecretSpec {
	return swarm.SecretSpec{Annotations: swarm.Annotations{Name: p.Name, Labels: LabelsWithSum(p)}, Data: p.Data, Driver: p.Driver, Templating: p.Templating}
}

// ConfigSpec returns the spec of a config of a stack.
func ConfigSpec(p *compose.Payload) swarm.ConfigSpec {
	return swarm.ConfigSpec{Annotations: swarm.Annotations{Name: p.Name, Labels: LabelsWithSum(p)}, Data: p.Data, Templating: p.Templating}
}
