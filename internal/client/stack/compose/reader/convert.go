package reader

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/tree"
	"github.com/compose-spec/compose-go/v2/types"
	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
)

// Swarms limit the size of secrets and configs.
const (
	maxSecret = 500 << 10
	maxConfig = 1000 << 10
)

// ownName returns the name field of a network, volume, secret or config, or "" if the files do not
// set it.
func (p *Project) ownName(kind, key, name string) string {
	if p.named[kind+"."+key] {
		return name
	}
	return ""
}

// Stack converts the project to a stack with the given name.
func (p *Project) Stack(name string) (*compose.Stack, error) {
	out := &compose.Stack{Name: name, ForCompose: p.discovered || composeStyle(p.project.Services), SecretFiles: p.secretFiles()}
	for _, inactive := range slices.Sorted(maps.Keys(p.project.DisabledServices)) {
		out.Inactive = append(out.Inactive, compose.ServiceName(name, inactive))
	}
	out.Read, out.Inputs = inputs(p)
	c := converter{Project: p, stack: name, out: out}
	if err := c.checkSupported(); err != nil {
		return nil, err
	}
	settings, err := p.settings()
	if err != nil {
		return nil, err
	}
	out.OneNode, out.Site, out.ToGenerate = settings.OneNode, settings.Site, p.toGenerate
	out.Owners = settings.Owners
	for _, name := range slices.Sorted(maps.Keys(p.lacking)) {
		out.Obstacles = append(out.Obstacles, p.lacking[name])
	}
	if out.Paths, err = c.paths(settings.Paths); err != nil {
		return nil, err
	}
	if out.Networks, err = c.networks(); err != nil {
		return nil, err
	}
	if out.Secrets, err = payloads(c, "secret", c.swarmSecrets(), maxSecret); err != nil {
		return nil, err
	}
	if out.Configs, err = payloads(c, "config", p.project.Configs, maxConfig); err != nil {
		return nil, err
	}
	aliases, keys := c.otherNames(), map[string]string{}
	for _, key := range p.order {
		s, err := c.service(p.project.Services[key])
		if err != nil {
			return nil, errs.Invalidf("service %s: %v", key, err)
		}
		if other := keys[s.Spec.Name]; other != "" {
			return nil, errs.Invalidf("the services %s and %s would both be named %s: rename one", other, key, s.Spec.Name)
		}
		s.Aliases, s.Expose, keys[s.Spec.Name] = aliases[key], p.project.Services[key].Expose, key
		out.Services = append(out.Services, s)
	}
	for _, warning := range slices.Sorted(slices.Values(p.warnings)) {
		p.note("%s", warning)
	}

	addReferences(out, p)
	completeImplied(out, p)

	return out, nil
}

// secretFiles returns compose.Stack.SecretFiles.
func (p *Project) secretFiles() (files []string) {
	if p.pasted {
		return nil
	}
	for _, key := range slices.Sorted(maps.Keys(p.project.Secrets)) {
		if file := p.project.Secrets[key].File; file != "" && !p.stored.encrypted(file) {
			files = append(files, file)
		}
	}
	return append(files, existing(p.project.WorkingDir, []string{".env"})...)
}

type converter struct {
	*Project
	stack string
	out   *compose.Stack // gets the translations
}

// checkSupported returns an error for unsupported content that cannot just be ignored, such as jobs and
// models, and for services without a valid image.
func (c converter) checkSupported() error {
	for _, field := range []string{"jobs", "models"} {
		if slices.Contains(c.Ignored, field) {
			return errs.NotImplementedf("%s of a Compose file are not built yet", field)
		}
	}
	switch p := c.project; {
	case len(p.Services) == 0 && len(p.DisabledServices) > 0 && c.stored.cloned:
		profiles := slices.Sorted(slices.Values(p.DisabledServices.GetProfiles()))
		return c.stored.advise(errs.Invalidf("all services are in profiles that are not active: choose among %s", strings.Join(profiles, ", ")),
			c.stack, "", "COMPOSE_PROFILES=NAME,NAME")
	case len(p.Services) == 0 && len(p.DisabledServices) > 0:
		return errs.Invalidf("all services are in profiles that are not active: choose %s with --profile or COMPOSE_PROFILES",
			strings.Join(slices.Sorted(slices.Values(p.DisabledServices.GetProfiles())), " or "))
	case len(p.Services)+len(p.Secrets)+len(p.Configs) == 0:
		return errs.Invalidf("the Compose files have no services")
	}
	for _, name := range slices.Sorted(maps.Keys(c.project.Services)) {
		s := c.project.Services[name]
		if s.Provider != nil {
			return errs.NotImplementedf("service %s: a provider is no container, and a swarm runs containers only", name)
		}
		switch {
		case s.Image == "" && s.Build == nil:
			return errs.Invalidf("invalid image reference for service %s: no image specified", name)
		case s.Image == "" && c.pasted:
			return errs.Invalidf("service %s: only `skep stack deploy` builds, since the source is on your computer: name an image", name)
		}
		if _, err := reference.ParseAnyReference(c.imageName(s)); err != nil {
			return errs.Invalidf("invalid image reference for service %s: %v", name, err)
		}
	}
	return nil
}

// name returns the name that an object of the stack has in the swarm.
func (c converter) name(kind, key, name string, external bool) string {
	if own := c.ownName(kind, key, name); own != "" {
		return own
	}
	if external {
		return key
	}
	return compose.Scoped(c.stack, key)
}

// labels returns a copy of an object's own labels with that of the stack.
func (c converter) labels(own map[string]string) map[string]string {
	out := map[string]string{}
	maps.Copy(out, own)
	out[compose.LabelStack] = c.stack
	return out
}

// networks returns the networks that the stack creates: those with services, except external ones.
func (c converter) networks() (out []network.CreateRequest, err error) {
	used := map[string]bool{}
	for _, s := range c.project.Services {
		for _, key := range networkKeys(s) {
			used[key] = true
		}
	}
	for _, key := range slices.Sorted(maps.Keys(used)) {
		n := c.project.Networks[key]
		if n.External || key == hostNetwork {
			continue
		}
		req := network.CreateRequest{
			Name: c.networkName(key), Driver: cmp.Or(n.Driver, "overlay"), Options: n.DriverOpts,
			Internal: n.Internal, Attachable: n.Attachable, EnableIPv4: n.EnableIPv4, EnableIPv6: n.EnableIPv6, Labels: c.labels(n.Labels),
		}
		if req.Driver == "bridge" {
			req.Driver, req.Options = "overlay", nil
			c.out.Explain("network", req.Name, "driver bridge: an overlay network, which spans all nodes")
			if len(n.DriverOpts) > 0 {
				c.ignoreAt(tree.NewPath("networks").Next(key).Next("driver_opts"), "the options of a bridge do not apply to an overlay network")
			}
		}
		if slices.ContainsFunc(out, func(other network.CreateRequest) bool { return other.Name == req.Name }) {
			return nil, errs.Invalidf("two networks would be named %s: rename one", req.Name)
		}
		if i := n.Ipam; i.Driver != "" || len(i.Config) > 0 || len(i.Options) > 0 {
			req.IPAM = &network.IPAM{Driver: cmp.Or(i.Driver, "default"), Options: i.Options}
			for _, pool := range i.Config {
				conf, err := ipam(pool)
				if err != nil {
					return nil, errs.Invalidf("network %s: %v", key, err)
				}
				req.IPAM.Config = append(req.IPAM.Config, conf)
			}
		}
		out = append(out, req)
	}
	return out, nil
}

func ipam(pool *types.IPAMPool) (c network.IPAMConfig, err error) {
	var errs [3]error
	if pool.Subnet != "" {
		c.Subnet, errs[0] = netip.ParsePrefix(pool.Subnet)
	}
	if pool.IPRange != "" {
		c.IPRange, errs[1] = netip.ParsePrefix(pool.IPRange)
	}
	if pool.Gateway != "" {
		c.Gateway, errs[2] = netip.ParseAddr(pool.Gateway)
	}
	for name, addr := range pool.AuxiliaryAddresses {
		a, err := netip.ParseAddr(addr)
		if err != nil {
			return c, err
		}
		if c.AuxAddress == nil {
			c.AuxAddress = map[string]netip.Addr{}
		}
		c.AuxAddress[name] = a
	}
	return c, errors.Join(errs[:]...)
}

// payloads returns the secrets or configs that the stack creates, with their content.
func payloads[T types.SecretConfig | types.ConfigObjConfig](c converter, noun string, all map[string]T, limit int) (out []compose.Payload, err error) {
	for _, key := range slices.Sorted(maps.Keys(all)) {
		o := types.FileObjectConfig(all[key])
		if o.External {
			continue
		}
		p := compose.Payload{Name: c.name(noun+"s", key, o.Name, false), Labels: c.labels(o.Labels)}
		if o.Driver != "" {
			p.Driver = &swarm.Driver{Name: o.Driver, Options: o.DriverOpts}
		}
		if o.TemplateDriver != "" {
			p.Templating = &swarm.Driver{Name: o.TemplateDriver}
		}
		if noun == "secret" && p.Driver == nil && p.Templating == nil {
			p.Key = key
		}
		if c.src.NoCommands && o.Extensions[commandField] != nil {
			c.note("%s %s is taken as unchanged, since only a deploy runs its %s", noun, key, commandField)
			p.Data, p.Unread = []byte(lackingValue), true
			out = append(out, p)
			continue
		}
		if p.Data, err = c.content(o, limit); err != nil && o.Extensions[commandField] == nil && !c.uses(noun, key) {
			c.note("%s %s is skipped, since no service uses it: %v", noun, key, err)
			continue
		} else if err != nil {
			obstacle := contentObstacle(noun, key, o, err)
			if noun == "secret" && c.pasted && o.File != "" {
				err = fmt.Errorf("its file %s is on another computer: enter %s=CONTENT under the Secrets of the stack", o.File, key)
			} else if noun == "secret" {
				err = c.stored.advise(err, c.stack, o.File, "--secret "+key+"=FILE")
			}
			if err = compose.WithObstacle(errs.Invalidf("%s %s: %v", noun, key, err), obstacle); !c.lenient || obstacle.Needs == "" {
				return nil, err
			}
			p.Data, c.out.Obstacles = []byte(lackingValue), append(c.out.Obstacles, err)
		}
		out = append(out, p)
	}
	return out, nil
}

// contentObstacle describes an error of Project.content. noun is "secret" or "config". It returns the zero value if no
// value of the stack could supply the content.
func contentObstacle(noun, key string, o types.FileObjectConfig, err error) cluster.Obstacle {
	switch {
	case noun == "secret" && o.File != "" && errors.Is(err, os.ErrNotExist):
		text := fmt.Sprintf("the file %s of the secret %s is missing", filepath.Base(o.File), key)
		return cluster.Obstacle{Text: text, Needs: cluster.NeedsSecret, Subject: key}
	case o.File == "" && o.Environment != "" && o.Content == "":
		return missingVariable(o.Environment)
	}
	return cluster.Obstacle{}
}

// uses reports whether a service mounts a secret or config.
func (c converter) uses(noun, key string) bool {
	for _, s := range c.project.Services {
		if noun == "secret" && slices.ContainsFunc(s.Secrets, func(r types.ServiceSecretConfig) bool { return r.Source == key }) ||
			noun == "config" && slices.ContainsFunc(s.Configs, func(r types.ServiceConfigObjConfig) bool { return r.Source == key }) {
			return true
		}
	}
	return false
}

// content returns the content of a secret or config: the output of its command, its file or its inline text. It must
// have less than limit bytes.
func (p *Project) content(o types.FileObjectConfig, limit int) (data []byte, err error) {
	switch command, runs := o.Extensions[commandField]; {
	case runs && o.File+o.Environment+o.Content == "":
		data, err = p.commandOutput(command, limit)
	case o.File != "" && p.pasted:
		return nil, errRefersTo(o.File)
	case p.stored.encrypted(o.File):
		data, err = p.stored.decrypt(o.File, limit)
	case o.File != "":
		data, err = read(o.File, limit)
	case o.Environment != "" && o.Content == "":
		err = errs.Invalidf("the variable %s is not set, or empty", o.Environment)
	default:
		data = []byte(o.Content)
	}
	if err == nil && (len(data) == 0 || len(data) >= limit) {
		err = errs.Invalidf("holds %d bytes: it must be more than 0 and less than %d", len(data), limit)
	}
	return data, err
}
