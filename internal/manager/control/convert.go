package control

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/services/slot"
	"github.com/skep-dev/skep/internal/manager/state/raftlog"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/statustext"
)

// This file converts stored objects into types of the Engine API.

func clusterAPI(c *cluster.Cluster) swarm.Swarm {
	info := swarm.ClusterInfo{
		ID: c.ID, Meta: c.API(), Spec: *c.Spec,
		DefaultAddrPool: c.DefaultAddrPool, SubnetSize: c.SubnetSize, DataPathPort: c.DataPathPort,
		TLSInfo: tlsInfo(c.RootCA.Cert), RootRotationInProgress: c.RootCA.Next != nil,
	}
	if c.RootCA.Next != nil { // clients compare it with the certificates of nodes to follow the rotation
		next := tlsInfo(c.RootCA.Next.Cert)
		info.TLSInfo.CertIssuerSubject, info.TLSInfo.CertIssuerPublicKey = next.CertIssuerSubject, next.CertIssuerPublicKey
	}
	if !slices.ContainsFunc(c.DefaultAddrPool, func(p netip.Prefix) bool { return p.Addr().Is4() }) {
		info.DefaultAddrPool = append([]netip.Prefix{cluster.DefaultPool()}, c.DefaultAddrPool...)
	}
	return swarm.Swarm{
		ClusterInfo: info,
		JoinTokens:  swarm.JoinTokens{Worker: c.RootCA.WorkerToken, Manager: c.RootCA.ManagerToken},
	}
}

func nodeAPI(n *cluster.Node, members map[string]raftlog.Member) swarm.Node {
	out := swarm.Node{
		ID: n.ID, Meta: n.API(), Spec: *n.Spec,
		Status: swarm.NodeStatus{State: n.Status.State, Message: n.Status.Message, Addr: n.Status.Addr},
	}
	if n.Rival != "" {
		out.Status.Message = fmt.Sprintf("another host, at %s, has this node's identity and is refused: \"docker swarm leave --force\" there, then join it anew", n.Rival)
	}
	out.Spec.Labels = orEmpty(n.Spec.Labels)
	if n.Description != nil {
		out.Description = *n.Description
	}
	if n.Manager != nil {
		m := members[n.ID]
		reach := swarm.ReachabilityUnreachable
		if m.Reachable {
			reach = swarm.ReachabilityReachable
		}
		out.ManagerStatus = &swarm.ManagerStatus{Leader: m.Leader, Reachability: reach, Addr: n.Manager.Addr}
	}
	return out
}

func orEmpty(labels map[string]string) map[string]string {
	if labels == nil {
		return map[string]string{}
	}
	return labels
}

// serviceAPI returns a service for clients. If defaults is set, the defaults of its spec are filled in.
func serviceAPI(v store.View, s *cluster.Service, defaults bool) swarm.Service {
	out := swarm.Service{
		ID: s.ID, Meta: s.API(), Spec: *s.Spec, PreviousSpec: s.Previous, UpdateStatus: s.Update,
	}
	if s.Hook != nil {
		showHook(&out, v, s)
	}
	// An update (there is a previous spec) that cannot get its addresses or ports is shown as waiting, unless showHook
	// has shown the wait for its pre-update command.
	if s.AllocErr != "" && s.Allocated != s.SpecVersion && s.Previous != nil && !s.Hook.Before() { // no task shows the reason
		out.UpdateStatus = &swarm.UpdateStatus{
			State: swarm.UpdateStateUpdating, StartedAt: &s.UpdatedAt, Message: statustext.WaitsForAllocation + s.AllocErr,
		}
	}
	if defaults {
		out.Spec = withDefaults(out.Spec) // PreviousSpec stays as it was written
	}
	// Ports and addresses may still be those of an earlier spec.
	if len(s.Ports) > 0 || len(s.VIPs) > 0 || s.Allocated == s.SpecVersion {
		out.Endpoint = swarm.Endpoint{Ports: s.Ports}
		if s.Spec.EndpointSpec != nil {
			out.Endpoint.Spec = *s.Spec.EndpointSpec
		}
		for _, vip := range s.VIPs {
			if vip.Addr.IsValid() { // dnsrr has none
				e := swarm.EndpointVirtualIP{NetworkID: vip.NetworkID, Addr: inSubnet(v.Network(vip.NetworkID), vip.Addr)}
				out.Endpoint.VirtualIPs = append(out.Endpoint.VirtualIPs, e)
			}
		}
	}
	if cluster.Job(s.Spec) {
		out.JobStatus = &swarm.JobStatus{JobIteration: *runAPI(s.JobIteration), LastExecution: s.JobStarted}
		if t := failedTask(v, s); t != nil { // clients that wait for the job see its failure only in the update status
			out.UpdateStatus = &swarm.UpdateStatus{State: swarm.UpdateStatePaused, StartedAt: &s.JobStarted, Message: "job failed: " + cmp.Or(t.Status.Err, t.Status.Message)}
		}
	}
	showAutomation(&out, v, s)
	showMove(&out, v, s)
	return out
}

// failedTask returns a task whose failure has ended the current run of a job, or nil if the run
// continues or has succeeded.
func failedTask(v store.View, s *cluster.Service) (failure *cluster.Task) {
	doneSlots, failedSlots := map[cluster.SlotKey]bool{}, map[cluster.SlotKey]bool{}
	for _, t := range v.TasksOf(s.ID) {
		switch t = t.Seen(); {
		case t.Iteration != s.JobIteration: // from an earlier run
		case t.Status.State == cluster.StateComplete:
			doneSlots[t.Key()] = true
		case t.Desired <= cluster.StateRunning:
			return nil // it runs, or may be restarted
		case t.EndedByItself():
			failedSlots[t.Key()], failure = true, t
		}
	}
	maps.DeleteFunc(failedSlots, func(k cluster.SlotKey, _ bool) bool { return doneSlots[k] })
	// A replicated job continues while some of its slots have neither completed nor failed.
	if j := s.Spec.Mode.ReplicatedJob; len(failedSlots) == 0 || j != nil && uint64(len(doneSlots)+len(failedSlots)) < *j.TotalCompletions {
		return nil
	}
	return failure
}

// inSubnet returns an address with the prefix length of its subnet.
func inSubnet(n *cluster.Network, a netip.Addr) netip.Prefix {
	if n != nil {
		if in := n.Subnets().Of(a); in.IsValid() {
			return netip.PrefixFrom(a, in.Bits())
		}
	}
	return netip.PrefixFrom(a, a.BitLen())
}

// runAPI returns the number of a job's run in the Engine API, where it starts at 0.
func runAPI(run uint64) *swarm.Version { return &swarm.Version{Index: max(run, 1) - 1} }

// desiredAPI returns the desired state in the Engine API. For a job it is complete instead of
// running.
func desiredAPI(t *cluster.Task) swarm.TaskState {
	if t.Iteration > 0 && t.Desired == cluster.StateRunning {
		return swarm.TaskStateComplete
	}
	return max(t.Desired, cluster.StateReady).API() // Docker's clients do not know slot.Standby
}

// bareTaskAPI returns a task without its spec and networks, which it shares with other tasks. masks is the result of masksOf.
func bareTaskAPI(v store.View, t *cluster.Task, masks string) swarm.Task {
	t = t.Seen()
	out := swarm.Task{
		ID:          t.ID,
		Meta:        cluster.Meta{Version: t.Version, CreatedAt: t.CreatedAt, UpdatedAt: t.UpdatedAt}.API(),
		Annotations: swarm.Annotations{Labels: map[string]string{}},
		ServiceID:   t.ServiceID, Slot: t.Number(), NodeID: t.NodeID,
		DesiredState: desiredAPI(t), GenericResources: t.Generic,
		Status: swarm.TaskStatus{
			Timestamp: t.Status.At, State: t.Status.State.API(), Message: t.Status.Message, Err: t.Status.Err,
			PortStatus: swarm.PortStatus{Ports: t.Status.Ports},
		},
	}
	out.Status.Message, _, _ = strings.Cut(out.Status.Message, statustext.LastCheck) // taskErr shows the rest
	if t.Unchecked && t.Status.State == cluster.StateRunning {
		out.Status.State, out.Status.Message = swarm.TaskStateStarting, statustext.AwaitsCheck
	}
	if masks != "" {
		out.Labels[labels.StackReferences] = masks
	}
	if t.Iteration > 0 {
		out.JobIteration = runAPI(t.Iteration)
	}
	// A container that has not started is left out, because scripts use its id for exec. Clients expect a starting
	// task to have a container id, so the task is shown as ready until its container has started.
	if st := t.Status; st.ContainerID != "" && (st.PID != 0 || st.State >= cluster.StateRunning || awaitsClient(v, t)) {
		out.Status.ContainerStatus = &swarm.ContainerStatus{
			ContainerID: t.Status.ContainerID, PID: t.Status.PID, ExitCode: t.Status.ExitCode,
		}
	} else if st.State == cluster.StateStarting {
		out.Status.State = swarm.TaskStateReady
	}
	for i, id := range t.Volumes {
		if mounts := cluster.VolumeMounts(taskSpec(v, t).ContainerSpec); i < len(mounts) {
			out.Volumes = append(out.Volumes, swarm.VolumeAttachment{ID: id, Source: mounts[i].Source, Target: mounts[i].Target})
		}
	}
	return out
}

// taskSpec returns the spec of a task.
func taskSpec(v store.View, t *cluster.Task) swarm.TaskSpec {
	sp := v.SpecOf(t.ServiceID, t.SpecVersion)
	if sp == nil {
		return swarm.TaskSpec{}
	}
	out := sp.Spec.TaskTemplate
	out.Runtime = ""
	return out
}

func taskAPI(v store.View, t *cluster.Task) swarm.Task {
	out := bareTaskAPI(v, t, masksOf(v, t))
	out.Spec = taskSpec(v, t)
	if t.Attach != nil {
		out.Spec.NetworkAttachmentSpec = &swarm.NetworkAttachmentSpec{ContainerID: t.Attach.ContainerID}
		out.Spec.Runtime = swarm.RuntimeNetworkAttachment
	}
	for _, at := range t.Networks {
		n := v.Network(at.NetworkID)
		if n == nil {
			continue
		}
		na := swarm.NetworkAttachment{Network: swarmNetworkAPI(n)}
		if at.Addr.IsValid() {
			na.Addresses = []netip.Prefix{inSubnet(n, at.Addr)}
		}
		out.NetworksAttachments = append(out.NetworksAttachments, na)
	}
	return out
}

// masksOf returns the label labels.StackReferences for the spec of a task. The service may have got it after the task.
func masksOf(v store.View, t *cluster.Task) string {
	if version := v.SpecOf(t.ServiceID, t.SpecVersion); version != nil && version.Spec.Labels[labels.StackReferences] != "" {
		return version.Spec.Labels[labels.StackReferences]
	}
	if s := v.Service(t.ServiceID); s != nil {
		return s.Spec.Labels[labels.StackReferences]
	}

	return ""
}

// optionWaits is the network option that shows why a network is not ready. The API has no field for it.
const optionWaits = "skep.waits"

// networkOptions returns the options of a network, with its VNI as in Docker, and with the reason
// if it is not ready.
func networkOptions(n *cluster.Network) map[string]string {
	out := map[string]string{}
	if d := n.Spec.DriverConfiguration; d != nil {
		maps.Copy(out, d.Options)
	}
	if n.VNI != 0 {
		out["com.docker.network.driver.overlay.vxlanid_list"] = strconv.FormatUint(uint64(n.VNI), 10)
	}
	if n.AllocErr != "" {
		out[optionWaits] = n.AllocErr
	}
	return out
}

func swarmNetworkAPI(n *cluster.Network) swarm.Network {
	out := swarm.Network{ID: n.ID, Meta: n.API(), Spec: *n.Spec, DriverState: swarm.Driver{Name: n.Driver(), Options: networkOptions(n)}}
	if n.Subnet.IsValid() {
		out.IPAMOptions = &swarm.IPAMOptions{Driver: swarm.Driver{Name: "default"}}
		for _, sub := range n.Subnets() {
			out.IPAMOptions.Configs = append(out.IPAMOptions.Configs, swarm.IPAMConfig{Subnet: sub.Prefix, Gateway: sub.Gateway})
		}
	}
	return out
}

func networkAPI(n *cluster.Network) network.Inspect {
	out := network.Inspect{Network: network.Network{
		Name: n.Spec.Name, ID: n.ID, Created: n.CreatedAt, Scope: "swarm", Driver: n.Driver(),
		EnableIPv4: true, EnableIPv6: n.Spec.IPv6Enabled, IPAM: ipamAPI(n),
		Internal: n.Spec.Internal, Attachable: n.Spec.Attachable, Ingress: n.Spec.Ingress,
		Options: networkOptions(n), Labels: n.Spec.Labels,
	}}
	if n.Spec.ConfigFrom != nil {
		out.ConfigFrom = *n.Spec.ConfigFrom
	}
	return out
}

// ipamAPI returns the subnets of a network, or the requested ones if it has none yet.
func ipamAPI(n *cluster.Network) network.IPAM {
	out, configs := network.IPAM{Driver: "default"}, []swarm.IPAMConfig(nil)
	if o := n.Spec.IPAMOptions; o != nil {
		out.Driver, out.Options, configs = cmp.Or(o.Driver.Name, out.Driver), o.Driver.Options, o.Configs
	}
	for _, sub := range n.Subnets() {
		c := network.IPAMConfig{Subnet: sub.Prefix, Gateway: sub.Gateway}
		for _, w := range configs {
			if w.Subnet == sub.Prefix {
				c.IPRange = w.Range
			}
		}
		out.Config = append(out.Config, c)
	}
	if len(out.Config) == 0 {
		for _, c := range configs {
			out.Config = append(out.Config, network.IPAMConfig{Subnet: c.Subnet, IPRange: c.Range, Gateway: c.Gateway})
		}
	}
	for name, a := range n.Reserved {
		for i := range out.Config {
			if c := &out.Config[i]; c.Subnet.Contains(a) {
				if c.AuxAddress == nil {
					c.AuxAddress = map[string]netip.Addr{}
				}
				c.AuxAddress[name] = a
			}
		}
	}
	if !n.Subnet.IsValid() {
		for _, size := range n.Sizes {
			out.Config = append(out.Config, network.IPAMConfig{Subnet: size})
		}
	}
	return out
}

func secretAPI(s *cluster.Secret) swarm.Secret {
	out := swarm.Secret{ID: s.ID, Meta: s.API(), Spec: *s.Spec}
	out.Spec.Data, out.Spec.Labels = nil, orEmpty(s.Spec.Labels)
	return out
}

func configAPI(c *cluster.Config) swarm.Config {
	out := swarm.Config{ID: c.ID, Meta: c.API(), Spec: *c.Spec}
	out.Spec.Labels = orEmpty(c.Spec.Labels)
	return out
}

// withDefaults returns a spec with its defaults filled in.
func withDefaults(s swarm.ServiceSpec) swarm.ServiceSpec {
	t := &s.TaskTemplate
	if t.ContainerSpec != nil {
		c := *t.ContainerSpec
		if c.StopGracePeriod == nil {
			d := 10 * time.Second
			c.StopGracePeriod = &d
		}
		if c.DNSConfig == nil {
			c.DNSConfig = &swarm.DNSConfig{}
		}
		t.ContainerSpec = &c
	}
	if t.Resources == nil {
		t.Resources = &swarm.ResourceRequirements{}
	}
	p := swarm.RestartPolicy{}
	if t.RestartPolicy != nil {
		p = *t.RestartPolicy
	}
	if p.Condition == "" {
		p.Condition = swarm.RestartPolicyConditionAny
		if slot.TriedOnce(&s) {
			p.Condition = swarm.RestartPolicyConditionNone
		}
	}
	if p.Delay == nil {
		d := 5 * time.Second
		p.Delay = &d
	}
	if p.MaxAttempts == nil {
		p.MaxAttempts = new(uint64)
	}
	t.RestartPolicy = &p
	if t.Placement == nil {
		t.Placement = &swarm.Placement{}
	}
	update, rollback := slot.UpdateOf(s.UpdateConfig), slot.UpdateOf(s.RollbackConfig)
	s.UpdateConfig, s.RollbackConfig = &update, &rollback
	return s
}
