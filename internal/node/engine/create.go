package engine

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"
	apinetwork "github.com/moby/moby/api/types/network"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/disk/atomicfile"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/engine/record"
	"github.com/skep-dev/skep/internal/node/engine/spec"
	"github.com/skep-dev/skep/internal/node/image"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/telemetry/counters"
)

// Create creates a container and does not start it.
func (e *Engine) Create(ctx context.Context, req CreateRequest) (container.CreateResponse, error) {
	d := e.deps
	defer d.metrics.Observe(counters.Containers, "create", time.Now())
	resp := container.CreateResponse{Warnings: []string{}}
	if req.Request.Config == nil {
		return resp, errs.Invalidf("config cannot be empty in order to create a container")
	}
	ctx = d.namespaced(ctx)
	img, err := d.images.ResolveFor(ctx, req.Request.Config.Image, req.Platform)
	if err != nil {
		return resp, err
	}
	if !req.Swarm { // the managers have checked the labels of tasks
		if err := labels.Check(labels.Container, req.Request.Config.Labels, img.Config.Config.Labels); err != nil {
			return resp, err
		}
	}
	n := newCreation(d, req, img)
	if resp.Warnings, err = n.validate(); err != nil {
		return resp, err
	}
	if err := n.reserveName(); err != nil {
		return resp, err
	}
	entry, err := n.save(d.detached(ctx))
	if err != nil {
		d.records.Free(n.rec.Name, n.rec.ID)
		return resp, err
	}
	c := newContainer(d, entry)
	c.op.Lock() // no start before Unmount below has released the holds that the creation took on its volumes
	defer c.unlock()
	e.mu.Lock()
	e.containers[c.ID] = c
	e.mu.Unlock()
	d.records.Add(entry)
	if err := d.storage.Unmount(d.detached(ctx), n.rec); err != nil {
		c.log().Warn("volume not unmounted", "err", err)
	}
	d.publish(n.rec, events.ActionCreate, nil)
	resp.ID = c.ID
	return resp, nil
}

// creation is a container that is being created.
type creation struct {
	deps *deps
	req  CreateRequest
	rec  record.Record
}

// newCreation returns the record of a new container: the request, with what the image adds to it.
func newCreation(d *deps, req CreateRequest, img image.Image) *creation {
	var raw [32]byte
	rand.Read(raw[:])
	id := hex.EncodeToString(raw[:])
	if req.Ran != nil {
		id = req.Ran.ID
	}
	cfg := *req.Request.Config
	hostCfg := container.HostConfig{}
	if req.Request.HostConfig != nil {
		hostCfg = *req.Request.HostConfig
	}
	img.Config.Config.Labels = req.Origin.ImageLabels(img.Config.Config.Labels)
	mergeImage(&cfg, img.Config)
	mergeDocker(&cfg, img)
	if cfg.Hostname == "" {
		cfg.Hostname = defaultHostname(id, hostCfg)
	}
	return &creation{deps: d, req: req, rec: record.Record{
		ID: id, Created: time.Now().UTC(), Swarm: req.Swarm, EnvFile: req.EnvFile, Config: &cfg, HostConfig: &hostCfg,
		ImageID: img.ID, ImageName: cfg.Image, Manifest: &img.Manifest, ChainID: img.ChainID, Platform: img.Config.Platform,
		Snapshot: d.storage.Layers.Snapshotter, RunDir: d.bundles.Dir(id),
		State: record.State{Status: container.StateCreated}, RemoteLog: req.Origin.LimitsLog(hostCfg.LogConfig.Config),
		Seal: req.Origin.Sealing.Stack, NoLinkLocal: req.NoLinkLocal, Offline: req.Offline,
	}}
}

// defaultHostname returns the short id, or the host's name for a container that shares the host's
// network or UTS namespace. A container in the network of another has no hostname of its own.
func defaultHostname(id string, hc container.HostConfig) string {
	switch {
	case hc.NetworkMode.IsContainer():
		return ""
	case hc.NetworkMode.IsHost(), hc.UTSMode.IsHost():
		if name, err := os.Hostname(); err == nil {
			return name
		}
	}
	return id[:12]
}

// mergeImage fills in what the request leaves open from the image, as Docker does.
func mergeImage(cfg *container.Config, img ocispec.Image) {
	ic := img.Config
	if cfg.User == "" {
		cfg.User = ic.User
	}
	if cfg.WorkingDir == "" {
		cfg.WorkingDir = ic.WorkingDir
	}
	if cfg.StopSignal == "" {
		cfg.StopSignal = ic.StopSignal
	}
	if len(cfg.Entrypoint) == 0 {
		if len(cfg.Cmd) == 0 {
			cfg.Cmd = slices.Clone(ic.Cmd)
		}
		if cfg.Entrypoint == nil { // an empty list that is not nil overrides the image's entry point
			cfg.Entrypoint = slices.Clone(ic.Entrypoint)
		}
	}
	if len(cfg.Entrypoint) == 1 && cfg.Entrypoint[0] == "" {
		cfg.Entrypoint = nil // --entrypoint "" removes the image's
	}
	cfg.Env = spec.MergeEnv(ic.Env, cfg.Env)
	labels := maps.Clone(ic.Labels)
	if labels == nil {
		labels = map[string]string{}
	}
	maps.Copy(labels, cfg.Labels)
	cfg.Labels = labels
	ports := maps.Clone(cfg.ExposedPorts)
	for p := range ic.ExposedPorts {
		if port, err := apinetwork.ParsePort(p); err == nil {
			if ports == nil {
				ports = apinetwork.PortSet{}
			}
			ports[port] = struct{}{}
		}
	}
	cfg.ExposedPorts = ports
	vols := maps.Clone(cfg.Volumes)
	for v := range ic.Volumes {
		if vols == nil {
			vols = map[string]struct{}{}
		}
		vols[v] = struct{}{}
	}
	if len(vols) == 0 {
		vols = nil // as Docker shows it
	}
	cfg.Volumes = vols
}

// mergeDocker is mergeImage for the fields that Docker adds to OCI's image configuration.
func mergeDocker(cfg *container.Config, img image.Image) {
	if len(cfg.Shell) == 0 {
		cfg.Shell = img.Ext.Shell
	}
	if cfg.OnBuild == nil {
		cfg.OnBuild = img.Ext.OnBuild
	}
	imageCheck := img.Ext.Healthcheck
	switch {
	case imageCheck == nil:
	case cfg.Healthcheck == nil:
		h := *imageCheck
		cfg.Healthcheck = &h
	default:
		h := *cfg.Healthcheck
		if len(h.Test) == 0 {
			h.Test = imageCheck.Test
		}
		h.Interval, h.Timeout = orDefault(h.Interval, imageCheck.Interval), orDefault(h.Timeout, imageCheck.Timeout)
		h.StartPeriod, h.StartInterval = orDefault(h.StartPeriod, imageCheck.StartPeriod), orDefault(h.StartInterval, imageCheck.StartInterval)
		if h.Retries == 0 {
			h.Retries = imageCheck.Retries
		}
		cfg.Healthcheck = &h
	}
}

// reserveName reserves the requested name, or an unused random one.
func (n *creation) reserveName() error {
	records, rec := n.deps.records, &n.rec
	if requestedName := n.req.Name; requestedName != "" {
		rec.Name = strings.TrimPrefix(requestedName, "/")
		if !record.ValidName(rec.Name) {
			return errs.Invalidf("Invalid container name (%s), only [a-zA-Z0-9][a-zA-Z0-9_.-] are allowed", requestedName)
		}
		return records.Reserve(rec.Name, rec.ID)
	}
	// After six random names that are taken, the short id is the name.
	for range 6 {
		rec.Name = randomName()
		if records.Reserve(rec.Name, rec.ID) == nil {
			return nil
		}
	}
	rec.Name = rec.ID[:12]
	return records.Reserve(rec.Name, rec.ID)
}

// save creates all that the container has on disk. After an error nothing of it is left.
func (n *creation) save(ctx context.Context) (entry *record.Entry, err error) {
	d, rec := n.deps, &n.rec
	dir := d.records.Dir(rec.ID)
	if err := os.MkdirAll(dir, 0o710); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, d.erase(ctx, *rec, true))
		}
	}()
	if err := d.storage.Create(ctx, rec, n.req.Origin); err != nil {
		return nil, err
	}
	for _, l := range n.req.Links {
		if err := d.storage.Link(ctx, *rec, l); err != nil {
			return nil, err
		}
	}
	if n.req.Ran != nil {
		if err := n.applyRun(ctx); err != nil {
			return nil, err
		}
	}
	if err := d.storage.WriteHostname(*rec); err != nil {
		return nil, err
	}
	entry = d.records.Entry(*rec)
	if err := entry.Save(); err != nil {
		return nil, err
	}
	return entry, atomicfile.SyncDir(filepath.Dir(dir))
}
