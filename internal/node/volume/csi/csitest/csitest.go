// Package csitest provides a CSI plugin for tests, which stores volumes as directories and bind-mounts them.
// Hosts that share its root share its volumes. Only tests use it.
package csitest

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Plugin is the plugin on one host.
type Plugin struct {
	csi.UnimplementedIdentityServer
	csi.UnimplementedControllerServer
	csi.UnimplementedNodeServer

	Root string            // has a directory for each volume, with its data and the nodes it is published to
	Node string            // the id of this node
	Zone map[string]string // the topology of this node
	// Bind and Unbind replace mounting and unmounting, for tests without the privilege to mount.
	Bind   func(from, to string, readOnly bool) error
	Unbind func(at string) error
	// Before is called before each call. If it returns an error, the call fails with it.
	Before func(method string) error
	// Topology, ReadOnly and Shares enable optional capabilities. Requests that need a disabled one are
	// rejected.
	Topology, ReadOnly, Shares bool
}

// Serve serves the plugin on a socket until stop is called or the process exits.
func (p *Plugin) Serve(socket string) (stop func(), err error) {
	if err := errors.Join(os.MkdirAll(filepath.Dir(socket), 0o755), os.RemoveAll(socket)); err != nil {
		return nil, err
	}
	l, err := net.Listen("unix", socket)
	if err != nil {
		return nil, err
	}
	s := grpc.NewServer(grpc.UnaryInterceptor(func(ctx context.Context, req any, info *grpc.UnaryServerInfo, do grpc.UnaryHandler) (any, error) {
		if p.Before != nil {
			if err := p.Before(info.FullMethod[strings.LastIndexByte(info.FullMethod, '/')+1:]); err != nil {
				return nil, err
			}
		}
		return do(ctx, req)
	}))
	csi.RegisterIdentityServer(s, p)
	csi.RegisterControllerServer(s, p)
	csi.RegisterNodeServer(s, p)
	go func() { _ = s.Serve(l) }()
	return s.Stop, nil
}

func (p *Plugin) GetPluginInfo(context.Context, *csi.GetPluginInfoRequest) (*csi.GetPluginInfoResponse, error) {
	return &csi.GetPluginInfoResponse{Name: "test.skep", VendorVersion: "1"}, nil
}

func (p *Plugin) Probe(context.Context, *csi.ProbeRequest) (*csi.ProbeResponse, error) {
	return &csi.ProbeResponse{}, nil
}

func (p *Plugin) GetPluginCapabilities(context.Context, *csi.GetPluginCapabilitiesRequest) (*csi.GetPluginCapabilitiesResponse, error) {
	types := []csi.PluginCapability_Service_Type{csi.PluginCapability_Service_CONTROLLER_SERVICE}
	if p.Topology {
		types = append(types, csi.PluginCapability_Service_VOLUME_ACCESSIBILITY_CONSTRAINTS)
	}
	out := &csi.GetPluginCapabilitiesResponse{}
	for _, t := range types {
		out.Capabilities = append(out.Capabilities, &csi.PluginCapability{Type: &csi.PluginCapability_Service_{Service: &csi.PluginCapability_Service{Type: t}}})
	}
	return out, nil
}

func (p *Plugin) ControllerGetCapabilities(context.Context, *csi.ControllerGetCapabilitiesRequest) (*csi.ControllerGetCapabilitiesResponse, error) {
	types := []csi.ControllerServiceCapability_RPC_Type{csi.ControllerServiceCapability_RPC_CREATE_DELETE_VOLUME, csi.ControllerServiceCapability_RPC_PUBLISH_UNPUBLISH_VOLUME}
	if p.ReadOnly {
		types = append(types, csi.ControllerServiceCapability_RPC_PUBLISH_READONLY)
	}
	if p.Shares {
		types = append(types, csi.ControllerServiceCapability_RPC_SINGLE_NODE_MULTI_WRITER)
	}
	out := &csi.ControllerGetCapabilitiesResponse{}
	for _, t := range types {
		out.Capabilities = append(out.Capabilities, &csi.ControllerServiceCapability{Type: &csi.ControllerServiceCapability_Rpc{Rpc: &csi.ControllerServiceCapability_RPC{Type: t}}})
	}
	return out, nil
}

func (p *Plugin) NodeGetCapabilities(context.Context, *csi.NodeGetCapabilitiesRequest) (*csi.NodeGetCapabilitiesResponse, error) {
	types := []csi.NodeServiceCapability_RPC_Type{csi.NodeServiceCapability_RPC_STAGE_UNSTAGE_VOLUME}
	if p.Shares {
		types = append(types, csi.NodeServiceCapability_RPC_SINGLE_NODE_MULTI_WRITER)
	}
	out := &csi.NodeGetCapabilitiesResponse{}
	for _, t := range types {
		out.Capabilities = append(out.Capabilities, &csi.NodeServiceCapability{Type: &csi.NodeServiceCapability_Rpc{Rpc: &csi.NodeServiceCapability_RPC{Type: t}}})
	}
	return out, nil
}

// checkMode rejects an access mode that the plugin does not advertise.
func (p *Plugin) checkMode(c *csi.VolumeCapability) error {
	switch c.GetAccessMode().GetMode() {
	case csi.VolumeCapability_AccessMode_SINGLE_NODE_MULTI_WRITER, csi.VolumeCapability_AccessMode_SINGLE_NODE_SINGLE_WRITER:
		if !p.Shares {
			return status.Errorf(codes.InvalidArgument, "the access mode %v is not supported", c.GetAccessMode().GetMode())
		}
	}
	return nil
}

func (p *Plugin) NodeGetInfo(context.Context, *csi.NodeGetInfoRequest) (*csi.NodeGetInfoResponse, error) {
	out := &csi.NodeGetInfoResponse{NodeId: p.Node}
	if p.Zone != nil {
		out.AccessibleTopology = &csi.Topology{Segments: p.Zone}
	}
	return out, nil
}

// record has the nodes that a volume is published to, and whether there may be several.
type record struct {
	Many  bool
	Mode  string // the CSI access mode
	Nodes map[string]bool
}

func (p *Plugin) data(id string) string { return filepath.Join(p.Root, id, "data") }

func (p *Plugin) read(id string) (r record, err error) {
	raw, err := os.ReadFile(filepath.Join(p.Root, id, "record"))
	if errors.Is(err, fs.ErrNotExist) {
		return r, status.Errorf(codes.NotFound, "there is no volume %s", id)
	}
	if err == nil {
		err = json.Unmarshal(raw, &r)
	}
	return r, err
}

func (p *Plugin) write(id string, r record) error {
	raw, err := json.Marshal(r)
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(p.Root, id, "record"), raw, 0o600)
}

// Mode returns the access mode that a volume was created with.
func (p *Plugin) Mode(id string) string {
	r, _ := p.read(id)
	return r.Mode
}

// Nodes returns the nodes that a volume is published to.
func (p *Plugin) Nodes(id string) []string {
	r, _ := p.read(id)
	return slices.Sorted(maps.Keys(r.Nodes))
}

func (p *Plugin) CreateVolume(_ context.Context, r *csi.CreateVolumeRequest) (*csi.CreateVolumeResponse, error) {
	id := "csi-" + r.GetName()
	if message := r.GetParameters()["refuse"]; message != "" {
		return nil, status.Error(codes.InvalidArgument, message)
	}
	if r.GetAccessibilityRequirements() != nil && !p.Topology {
		return nil, status.Error(codes.InvalidArgument, "this plugin knows no topology")
	}
	if err := p.checkMode(r.GetVolumeCapabilities()[0]); err != nil {
		return nil, err
	}
	out := &csi.Volume{VolumeId: id, CapacityBytes: r.GetCapacityRange().GetRequiredBytes(), VolumeContext: map[string]string{"made": "yes"}}
	out.AccessibleTopology = r.GetAccessibilityRequirements().GetRequisite()
	if _, err := p.read(id); err == nil {
		return &csi.CreateVolumeResponse{Volume: out}, nil
	}
	if err := os.MkdirAll(p.data(id), 0o755); err != nil {
		return nil, err
	}
	mode := r.GetVolumeCapabilities()[0].GetAccessMode().GetMode()
	return &csi.CreateVolumeResponse{Volume: out}, p.write(id, record{Mode: mode.String(), Many: mode >= csi.VolumeCapability_AccessMode_MULTI_NODE_READER_ONLY && mode <= csi.VolumeCapability_AccessMode_MULTI_NODE_MULTI_WRITER})
}

func (p *Plugin) DeleteVolume(_ context.Context, r *csi.DeleteVolumeRequest) (*csi.DeleteVolumeResponse, error) {
	if nodes := p.Nodes(r.GetVolumeId()); len(nodes) > 0 {
		return nil, status.Errorf(codes.FailedPrecondition, "the volume is published to %v", nodes)
	}
	return &csi.DeleteVolumeResponse{}, os.RemoveAll(filepath.Join(p.Root, r.GetVolumeId()))
}

func (p *Plugin) ControllerPublishVolume(_ context.Context, r *csi.ControllerPublishVolumeRequest) (*csi.ControllerPublishVolumeResponse, error) {
	if r.GetReadonly() && !p.ReadOnly {
		return nil, status.Error(codes.InvalidArgument, "this plugin publishes nothing read-only")
	}
	if err := p.checkMode(r.GetVolumeCapability()); err != nil {
		return nil, err
	}
	rec, err := p.read(r.GetVolumeId())
	if err != nil {
		return nil, err
	}
	if !rec.Many && len(rec.Nodes) > 0 && !rec.Nodes[r.GetNodeId()] {
		return nil, status.Errorf(codes.FailedPrecondition, "the volume is published to %v already", p.Nodes(r.GetVolumeId()))
	}
	if rec.Nodes == nil {
		rec.Nodes = map[string]bool{}
	}
	rec.Nodes[r.GetNodeId()] = true
	return &csi.ControllerPublishVolumeResponse{PublishContext: map[string]string{"for": r.GetNodeId()}}, p.write(r.GetVolumeId(), rec)
}

func (p *Plugin) ControllerUnpublishVolume(_ context.Context, r *csi.ControllerUnpublishVolumeRequest) (*csi.ControllerUnpublishVolumeResponse, error) {
	rec, err := p.read(r.GetVolumeId())
	if err != nil {
		return nil, err
	}
	delete(rec.Nodes, r.GetNodeId())
	return &csi.ControllerUnpublishVolumeResponse{}, p.write(r.GetVolumeId(), rec)
}

func (p *Plugin) NodeStageVolume(_ context.Context, r *csi.NodeStageVolumeRequest) (*csi.NodeStageVolumeResponse, error) {
	if err := p.checkMode(r.GetVolumeCapability()); err != nil {
		return nil, err
	}
	if node := r.GetPublishContext()["for"]; node != p.Node || r.GetVolumeContext()["made"] != "yes" {
		return nil, status.Errorf(codes.FailedPrecondition, "the volume was published to %q, and this is %q", node, p.Node)
	}
	return &csi.NodeStageVolumeResponse{}, p.bind(p.data(r.GetVolumeId()), r.GetStagingTargetPath(), false)
}

func (p *Plugin) NodeUnstageVolume(_ context.Context, r *csi.NodeUnstageVolumeRequest) (*csi.NodeUnstageVolumeResponse, error) {
	return &csi.NodeUnstageVolumeResponse{}, p.unbind(r.GetStagingTargetPath())
}

func (p *Plugin) NodePublishVolume(_ context.Context, r *csi.NodePublishVolumeRequest) (*csi.NodePublishVolumeResponse, error) {
	if r.GetVolumeCapability().GetBlock() != nil { // /dev/zero stands in for the volume's device
		if err := os.WriteFile(r.GetTargetPath(), nil, 0o600); err != nil {
			return nil, err
		}
		return &csi.NodePublishVolumeResponse{}, p.bind("/dev/zero", r.GetTargetPath(), false)
	}
	if err := os.MkdirAll(r.GetTargetPath(), 0o755); err != nil {
		return nil, err
	}
	return &csi.NodePublishVolumeResponse{}, p.bind(r.GetStagingTargetPath(), r.GetTargetPath(), r.GetReadonly())
}

func (p *Plugin) NodeUnpublishVolume(_ context.Context, r *csi.NodeUnpublishVolumeRequest) (*csi.NodeUnpublishVolumeResponse, error) {
	return &csi.NodeUnpublishVolumeResponse{}, errors.Join(p.unbind(r.GetTargetPath()), ignoreMissing(os.Remove(r.GetTargetPath())))
}

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// bind bind-mounts from on to, unless to is a mount point already.
func (p *Plugin) bind(from, to string, readOnly bool) error {
	if p.Bind != nil {
		return p.Bind(from, to, readOnly)
	}
	if mounted(to) {
		return nil
	}
	if err := unix.Mount(from, to, "", unix.MS_BIND, ""); err != nil || !readOnly {
		return err
	}
	return unix.Mount("", to, "", unix.MS_BIND|unix.MS_REMOUNT|unix.MS_RDONLY, "")
}

func (p *Plugin) unbind(at string) error {
	if p.Unbind != nil {
		return p.Unbind(at)
	}
	if !mounted(at) {
		return nil
	}
	return unix.Unmount(at, 0)
}

// mounted reports whether something is mounted at a path.
func mounted(path string) bool {
	raw, err := os.ReadFile("/proc/self/mountinfo")
	return err == nil && slices.ContainsFunc(strings.Split(string(raw), "\n"), func(line string) bool {
		f := strings.Fields(line)
		return len(f) > 4 && f[4] == path
	})
}
