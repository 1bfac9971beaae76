package csi

import (
	"context"
	"slices"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"github.com/moby/moby/api/types/volume"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/nodeapi"
)

// This file has the controller calls, which managers make. CSI requires all of them to be idempotent.

// Create creates a volume, or returns the one that an earlier call created.
func (p *Plugins) Create(ctx context.Context, v *nodeapi.WantedVolume, spec *volume.CreateRequest) (*volume.Info, error) {
	req := &csi.CreateVolumeRequest{Name: v.Name, Parameters: spec.DriverOpts, Secrets: v.Secrets}
	if c := spec.ClusterVolumeSpec.CapacityRange; c != nil && c.RequiredBytes+c.LimitBytes > 0 {
		req.CapacityRange = &csi.CapacityRange{RequiredBytes: c.RequiredBytes, LimitBytes: c.LimitBytes}
	}
	var newVolume *csi.Volume
	err := p.controller(ctx, v.Driver, func(ctx context.Context, c csi.ControllerClient, can controllerCapabilities) error {
		if !can.rpc[csi.ControllerServiceCapability_RPC_CREATE_DELETE_VOLUME] {
			return errs.Invalidf("creating volumes is not supported")
		}
		req.VolumeCapabilities = []*csi.VolumeCapability{capability(v, can.multiWriter())}
		if can.topology { // otherwise all nodes can access the volume, which meets any requirement
			req.AccessibilityRequirements = requirement(spec.ClusterVolumeSpec.AccessibilityRequirements)
		}
		resp, err := c.CreateVolume(ctx, req)
		newVolume = resp.GetVolume()
		return err
	})
	if err != nil {
		return nil, err
	}
	info := &volume.Info{CapacityBytes: newVolume.GetCapacityBytes(), VolumeContext: newVolume.GetVolumeContext(), VolumeID: newVolume.GetVolumeId()}
	size := totalSize(info.VolumeID, info.VolumeContext)
	for _, t := range newVolume.GetAccessibleTopology() {
		info.AccessibleTopology = append(info.AccessibleTopology, volume.Topology{Segments: t.GetSegments()})
		size += totalSize("", t.GetSegments())
	}
	if info.VolumeID == "" || size > maxContext {
		return nil, errs.Invalidf("CSI plugin %q: the created volume has no id, or its description exceeds %d bytes", v.Driver, maxContext)
	}
	return info, nil
}

// Delete deletes a volume. It is not an error if the volume does not exist.
func (p *Plugins) Delete(ctx context.Context, v *nodeapi.WantedVolume) error {
	return p.controller(ctx, v.Driver, func(ctx context.Context, c csi.ControllerClient, _ controllerCapabilities) error {
		_, err := c.DeleteVolume(ctx, &csi.DeleteVolumeRequest{VolumeId: v.PluginID, Secrets: v.Secrets})
		return err
	})
}

// Publish attaches a volume to a node and returns the publish context, which the node passes to the plugin.
func (p *Plugins) Publish(ctx context.Context, v *nodeapi.WantedVolume) (publishContext map[string]string, err error) {
	err = p.controller(ctx, v.Driver, func(ctx context.Context, c csi.ControllerClient, can controllerCapabilities) error {
		if !can.rpc[csi.ControllerServiceCapability_RPC_PUBLISH_UNPUBLISH_VOLUME] {
			return nil // the volume needs no attaching
		}
		rep, err := c.ControllerPublishVolume(ctx, &csi.ControllerPublishVolumeRequest{
			VolumeId: v.PluginID, NodeId: v.Node, VolumeCapability: capability(v, can.multiWriter()), Secrets: v.Secrets, VolumeContext: v.Context,
			Readonly: v.Access.Sharing == volume.SharingReadOnly && can.rpc[csi.ControllerServiceCapability_RPC_PUBLISH_READONLY],
		})
		publishContext = rep.GetPublishContext()
		return err
	})
	if err == nil && totalSize("", publishContext) > maxContext {
		err = errs.Invalidf("CSI plugin %q: the publish context exceeds %d bytes", v.Driver, maxContext)
	}
	return publishContext, err
}

// Unpublish detaches a volume from a node. By the CSI specification, NotFound for the volume or the node does
// not mean that it is detached: the caller retries, and meanwhile publishes the volume to no other node.
func (p *Plugins) Unpublish(ctx context.Context, v *nodeapi.WantedVolume) error {
	return p.controller(ctx, v.Driver, func(ctx context.Context, c csi.ControllerClient, can controllerCapabilities) error {
		if !can.rpc[csi.ControllerServiceCapability_RPC_PUBLISH_UNPUBLISH_VOLUME] {
			return nil
		}
		_, err := c.ControllerUnpublishVolume(ctx, &csi.ControllerUnpublishVolumeRequest{VolumeId: v.PluginID, NodeId: v.Node, Secrets: v.Secrets})
		if status.Code(err) == codes.NotFound {
			return status.Errorf(codes.NotFound, "%s (the volume may still be attached to node %s; if it is not, remove it with volume rm --force)", status.Convert(err).Message(), v.Node)
		}
		return err
	})
}

// controllerCapabilities are the capabilities of a plugin that matter to managers.
type controllerCapabilities struct {
	rpc      map[csi.ControllerServiceCapability_RPC_Type]bool // nil without a controller service
	topology bool                                              // some volumes are not accessible from all nodes
}

// multiWriter reports whether the plugin distinguishes one writer on a node from several.
func (a controllerCapabilities) multiWriter() bool {
	return a.rpc[csi.ControllerServiceCapability_RPC_SINGLE_NODE_MULTI_WRITER]
}

// controller calls do with a client of a plugin's controller service and its capabilities.
func (p *Plugins) controller(ctx context.Context, name string, do func(ctx context.Context, c csi.ControllerClient, can controllerCapabilities) error) error {
	return p.invoke(ctx, name, operationTimeout, func(ctx context.Context, conn *grpc.ClientConn) error {
		pluginCaps, err := csi.NewIdentityClient(conn).GetPluginCapabilities(ctx, &csi.GetPluginCapabilitiesRequest{})
		if err != nil {
			return err
		}
		has := func(t csi.PluginCapability_Service_Type) bool {
			return slices.ContainsFunc(pluginCaps.GetCapabilities(), func(c *csi.PluginCapability) bool { return c.GetService().GetType() == t })
		}
		c, can := csi.NewControllerClient(conn), controllerCapabilities{topology: has(csi.PluginCapability_Service_VOLUME_ACCESSIBILITY_CONSTRAINTS)}
		if !has(csi.PluginCapability_Service_CONTROLLER_SERVICE) {
			return do(ctx, c, can)
		}
		resp, err := c.ControllerGetCapabilities(ctx, &csi.ControllerGetCapabilitiesRequest{})
		if err != nil {
			return err
		}
		can.rpc = map[csi.ControllerServiceCapability_RPC_Type]bool{}
		for _, rpcCap := range resp.GetCapabilities() {
			can.rpc[rpcCap.GetRpc().GetType()] = true
		}
		return do(ctx, c, can)
	})
}

func requirement(r *volume.TopologyRequirement) *csi.TopologyRequirement {
	if r == nil || len(r.Requisite)+len(r.Preferred) == 0 {
		return nil
	}
	out := &csi.TopologyRequirement{}
	for _, t := range r.Requisite {
		out.Requisite = append(out.Requisite, &csi.Topology{Segments: t.Segments})
	}
	for _, t := range r.Preferred {
		out.Preferred = append(out.Preferred, &csi.Topology{Segments: t.Segments})
	}
	return out
}

// modes maps a volume's scope and sharing to a CSI access mode. For a single node it has only the modes that
// every plugin supports.
var modes = map[volume.Scope]map[volume.SharingMode]csi.VolumeCapability_AccessMode_Mode{
	volume.ScopeSingleNode: {
		volume.SharingNone:      csi.VolumeCapability_AccessMode_SINGLE_NODE_WRITER,
		volume.SharingReadOnly:  csi.VolumeCapability_AccessMode_SINGLE_NODE_READER_ONLY,
		volume.SharingOneWriter: csi.VolumeCapability_AccessMode_SINGLE_NODE_WRITER,
		volume.SharingAll:       csi.VolumeCapability_AccessMode_SINGLE_NODE_WRITER,
	},
	volume.ScopeMultiNode: {
		volume.SharingNone:      csi.VolumeCapability_AccessMode_MULTI_NODE_MULTI_WRITER,
		volume.SharingReadOnly:  csi.VolumeCapability_AccessMode_MULTI_NODE_READER_ONLY,
		volume.SharingOneWriter: csi.VolumeCapability_AccessMode_MULTI_NODE_SINGLE_WRITER,
		volume.SharingAll:       csi.VolumeCapability_AccessMode_MULTI_NODE_MULTI_WRITER,
	},
}

// capability returns the access mode and access type of a volume. A plugin with the multiWriter capability
// distinguishes one writer on a node from several, and refuses a second task in a mode for one writer.
func capability(v *nodeapi.WantedVolume, multiWriter bool) *csi.VolumeCapability {
	mode := modes[v.Access.Scope][v.Access.Sharing]
	if multiWriter && v.Access.Scope == volume.ScopeSingleNode && (v.Access.Sharing == volume.SharingAll || v.Access.Sharing == volume.SharingOneWriter) {
		mode = csi.VolumeCapability_AccessMode_SINGLE_NODE_MULTI_WRITER
	}
	c := &csi.VolumeCapability{AccessMode: &csi.VolumeCapability_AccessMode{Mode: mode}}
	if m := v.Access.MountVolume; m != nil {
		c.AccessType = &csi.VolumeCapability_Mount{Mount: &csi.VolumeCapability_MountVolume{FsType: m.FsType, MountFlags: m.MountFlags}}
	} else {
		c.AccessType = &csi.VolumeCapability_Block{Block: &csi.VolumeCapability_BlockVolume{}}
	}
	return c
}
