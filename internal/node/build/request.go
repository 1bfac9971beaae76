package build

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/containerd/platforms"
	"github.com/moby/buildkit/solver/pb"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/jsonstream"
	"github.com/moby/moby/api/types/registry"

	"github.com/skep-dev/skep/internal/errs"
)

// Request has the parameters of POST /build.
type Request struct {
	Tags       []string
	Dockerfile string // its path in the context, "Dockerfile" if empty
	Target     string
	Args       map[string]*string // a nil value leaves the argument unset
	Labels     map[string]string
	CacheFrom  []string
	Platform   string
	NoCache    bool
	Pull       bool // pull base images even if they are present
	Quiet      bool // print only the image's id
	// KeepContainers leaves the containers of RUN behind (--rm=false). Without it, a classic
	// build leaves only that of an instruction that failed, and with ForceRemove none.
	KeepContainers, ForceRemove bool

	Network    string
	ExtraHosts []string // name:address
	Ulimits    []*container.Ulimit
	ShmSize    int64
	// Limits are the resource limits of RUN's containers, by their names in the API: memory, memswap,
	// cpushares, cpuperiod, cpuquota, cpusetcpus, cpusetmems.
	Limits map[string]string

	// Remote is the URL of the context, if that is not in the body.
	Remote string
	// Session is the id of the client's session, which provides files and secrets. It may be empty.
	Session string
	Outputs []Output // if empty, the result is an image of this daemon
	// Auth has the client's credentials, by registry.
	Auth map[string]registry.AuthConfig
	Body io.ReadCloser
}

// Output selects the BuildKit exporter for a result.
type Output struct {
	Type  string
	Attrs map[string]string
}

// Progress receives the messages for a client. Calls are not concurrent. An error means that the client is
// gone.
type Progress func(jsonstream.Message) error

// attrs converts the request to the attributes of BuildKit's Dockerfile frontend.
func (r *Request) attrs(net Networks) (map[string]string, error) {
	all := map[string]string{
		"filename": r.Dockerfile, "target": r.Target, "cache-from": strings.Join(r.CacheFrom, ","),
		"image-resolve-mode": pb.AttrImageResolveModePreferLocal,
	}
	if r.Pull {
		all["image-resolve-mode"] = pb.AttrImageResolveModeForcePull
	}
	if r.Platform != "" {
		if _, err := platforms.Parse(r.Platform); err != nil {
			return nil, errs.Invalidf("invalid platform: %v", err)
		}
		all["platform"] = r.Platform
	}
	if r.ShmSize > 0 {
		all["shm-size"] = strconv.FormatInt(r.ShmSize, 10)
	}
	hosts := r.ExtraHosts
	switch mode := container.NetworkMode(r.Network); {
	case mode == "" || mode.IsDefault() || mode.IsBridge():
	case mode.IsHost() || mode.IsNone():
		all["force-network-mode"] = r.Network
	case mode.IsContainer():
		return nil, errs.NotImplementedf("a build cannot share the network of a container: name a network instead of %q", r.Network)
	default:
		hosts = append(slices.Clone(hosts), networkHost(r.Network))
	}
	var err error
	if all["add-hosts"], err = addHosts(hosts, net); err != nil {
		return nil, err
	}
	var limits []string
	for _, u := range r.Ulimits {
		limits = append(limits, fmt.Sprintf("%s=%d:%d", u.Name, u.Soft, u.Hard))
	}
	all["ulimit"] = strings.Join(limits, ",")
	for k, v := range r.Limits {
		all[k] = v
	}
	for k, v := range all {
		if v == "" {
			delete(all, k)
		}
	}
	if r.NoCache {
		all["no-cache"] = "" // for all stages
	}
	for k, v := range r.Args {
		if v != nil {
			all["build-arg:"+k] = *v
		}
	}
	for k, v := range r.Labels {
		all["label:"+k] = v
	}
	return all, nil
}

// hostGatewayName stands for an address of the host in --add-host.
const hostGatewayName = "host-gateway"

// addHosts converts extra hosts from NAME:ADDRESS to BuildKit's attribute add-hosts, and resolves host-gateway.
func addHosts(given []string, net Networks) (string, error) {
	var all []string
	for _, h := range given {
		name, addr, ok := strings.Cut(h, ":")
		if !ok || name == "" {
			return "", errs.Invalidf("invalid host %s", h)
		}
		if addr == hostGatewayName {
			host, err := net.HostGateway()
			if err != nil {
				return "", err
			}
			addr = host[0]
		}
		if _, err := netip.ParseAddr(strings.Trim(addr, "[]")); err != nil {
			return "", errs.Invalidf("invalid IP address in add-host: %q", addr)
		}
		all = append(all, name+"="+strings.Trim(addr, "[]"))
	}
	return strings.Join(all, ","), nil
}

// output returns the request's output, of which only one is supported. An output that is an image, as the default is,
// is named by r.Tags if there are any.
func (r *Request) output() (Output, error) {
	switch {
	case len(r.Outputs) > 1:
		return Output{}, errs.Invalidf("multiple outputs not supported")
	case len(r.Outputs) == 1 && r.Outputs[0].Type != mobyExporter && r.Outputs[0].Type != "image":
		return r.Outputs[0], nil
	}
	names, err := fullNames(r.Tags)
	if err != nil {
		return Output{}, err
	}
	out := Output{Type: mobyExporter, Attrs: map[string]string{}}
	if len(r.Outputs) == 1 {
		out = r.Outputs[0]
		out.Attrs = map[string]string{}
		for k, v := range r.Outputs[0].Attrs {
			out.Attrs[k] = v
		}
	}
	out.Attrs["name"] = cmp.Or(strings.Join(names, ","), out.Attrs["name"])
	return out, nil
}

// inlineCache reports whether the image gets the metadata that other hosts need to use it as a cache.
func (r *Request) inlineCache() bool {
	v := r.Args["BUILDKIT_INLINE_CACHE"]
	if v == nil {
		return false
	}
	on, err := strconv.ParseBool(*v)
	return err == nil && on
}

// aux returns a message with data that the client parses and does not print.
func aux(id string, v any) (jsonstream.Message, error) {
	raw, err := json.Marshal(v)
	msg := json.RawMessage(raw)
	return jsonstream.Message{ID: id, Aux: &msg}, err
}

// credentials returns the client's credentials for a registry.
func (r *Request) credentials(host string) registry.AuthConfig {
	names := []string{host, "https://" + host}
	if host == dockerHub || host == "docker.io" || host == "index.docker.io" {
		names = append(names, "docker.io", "index.docker.io", "https://index.docker.io/v1/")
	}
	i := slices.IndexFunc(names, func(n string) bool { _, ok := r.Auth[n]; return ok })
	if i < 0 {
		return registry.AuthConfig{}
	}
	return r.Auth[names[i]]
}

// dockerHub is the registry of image names without a host.
const dockerHub = "registry-1.docker.io"
