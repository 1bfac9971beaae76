package engine

import (
	"fmt"
	"slices"
	"strings"

	"github.com/containerd/platforms"
	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/engine/endpoints"
)

// validate validates the request, fills in the defaults, and returns warnings for the client.
func (n *creation) validate() (warnings []string, err error) {
	d, rec := n.deps, &n.rec
	hc := rec.HostConfig
	args := slices.Concat(rec.Config.Entrypoint, rec.Config.Cmd)
	if len(args) == 0 {
		return nil, errs.Invalidf("no command specified")
	}
	rec.Path, rec.Args = args[0], args[1:]
	if err := d.spec.Validate(rec.Config, hc); err != nil {
		return nil, err
	}
	if hc.PidMode.IsContainer() {
		if _, err := d.records.FindReferenced(hc.PidMode.Container()); err != nil {
			return nil, err
		}
	}
	if hc.IpcMode.IsContainer() {
		if _, err := d.records.FindReferenced(hc.IpcMode.Container()); err != nil {
			return nil, err
		}
	}
	if hc.NetworkMode == "container" || hc.NetworkMode == "container:" {
		return nil, errs.Invalidf("invalid network mode: invalid container format container:<name|id>")
	}
	if err := endpoints.CheckPorts(hc.PortBindings); err != nil {
		return nil, err
	}
	published := len(hc.PortBindings) > 0 || hc.PublishAllPorts // with published ports, endpoints.Set reports the conflict below
	if hc.NetworkMode.IsContainer() && !published && len(n.req.Request.Config.ExposedPorts) > 0 {
		return nil, errs.Invalidf("conflicting options: port exposing and the container type network mode")
	}
	if err := d.endpoints.Set(rec, n.req.Request.NetworkingConfig); err != nil {
		return nil, err
	}
	if err := d.endpoints.PinToChecked(rec, n.req.Origin.Networks); err != nil {
		return nil, err
	}
	d.spec.FillIn(hc)
	hc.PidMode = container.PidMode(n.byID(string(hc.PidMode)))
	hc.IpcMode = container.IpcMode(n.byID(string(hc.IpcMode)))
	hc.NetworkMode = container.NetworkMode(n.byID(string(hc.NetworkMode)))
	if err := d.bundles.SetLabels(rec); err != nil {
		return nil, err
	}
	return append([]string{}, n.warnings()...), nil // never nil, so that the API shows []
}

// warnings returns the warnings about options that have no effect or are risky, and removes limits that this host
// cannot set.
func (n *creation) warnings() []string {
	hc := n.rec.HostConfig
	warnings := n.deps.spec.Discard(&hc.Resources)
	if hc.OomKillDisable != nil && *hc.OomKillDisable && hc.Memory == 0 {
		warnings = append(warnings, "OOM killer is disabled for the container, but no memory limit is set, this can result in the system running out of resources.")
	}
	if n.req.Platform == nil && !platforms.Default().Match(n.rec.Platform) {
		warnings = append(warnings, fmt.Sprintf("The requested image's platform (%s) does not match the detected host platform (%s) and no specific platform was requested",
			platforms.FormatAll(n.rec.Platform), platforms.FormatAll(platforms.DefaultSpec())))
	}
	if len(hc.PortBindings) > 0 && (hc.NetworkMode.IsHost() || hc.NetworkMode.IsNone()) {
		warnings = append(warnings, "Published ports are discarded when using "+string(hc.NetworkMode)+" network mode")
	}
	return warnings
}

// byID replaces the reference in a mode "container:REF" by that container's id, which a rename does not change. It
// returns other modes as they are.
func (n *creation) byID(mode string) string {
	if ref, ok := strings.CutPrefix(mode, "container:"); ok {
		if other, err := n.deps.records.Find(ref); err == nil {
			return "container:" + other.ID
		}
	}
	return mode
}
