// Package record stores the records of containers: on disk, and in memory by name and id. ps and
// inspect show functions of a record, and the records tell which containers use an image or a volume.
// The package never runs a container or asks for its state. engine writes the records; daemon lets the
// image store and the volume store read them.
package record

import (
	"regexp"
	"slices"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	apinetwork "github.com/moby/moby/api/types/network"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/node/hostinfo"
)

// Record is the configuration and state of a container. The names of its fields are JSON keys on disk.
// Copies share what it points at: that is replaced, never changed.
type Record struct {
	ID         string
	Name       string // without the slash
	Created    time.Time
	Swarm      bool
	Config     *container.Config
	HostConfig *container.HostConfig
	Endpoints  []Endpoint // its networks, the primary one first
	ImageID    string
	ImageName  string
	Manifest   *ocispec.Descriptor `json:",omitempty"` // of the image, for the container's platform
	ChainID    string
	Platform   ocispec.Platform
	Snapshot   string // the snapshotter
	Path       string
	Args       []string
	Mounts     []Mount
	Shim       string // the name of the shim of its last run
	RunDir     string // its bundle, below the daemon's ExecRoot
	EnvFile    string `json:",omitempty"` // a file of secret variables, which the record does not have
	RemoteLog  bool   `json:",omitempty"` // its logger must not connect to the host; see confine.Origin.LimitsLog
	Seal       string `json:",omitempty"` // the sealed stack whose cgroup and network rules it has
	// NoLinkLocal closes link-local addresses to it, except for DNS.
	NoLinkLocal bool `json:",omitempty"`
	// Offline lets it open connections only within its overlay networks.
	Offline  bool `json:",omitempty"`
	State    State
	Restarts int
	Sandbox  Sandbox
	// ProcessLabel and MountLabel are the SELinux labels of its processes and of its files.
	ProcessLabel, MountLabel string `json:",omitempty"`
}

// Endpoint connects a container to a network. While the container runs, Settings also has the addresses
// that it got.
type Endpoint struct {
	Network  string
	Settings *apinetwork.EndpointSettings
	MAC      apinetwork.HardwareAddr // as requested
	// Pinned is the id of the network that a limited client was allowed to join. If it is empty, the container joins the
	// network that has the name at its start.
	Pinned string `json:",omitempty"`
}

// Ended returns the endpoints of a container that has exited: only what was requested is left.
func Ended(eps []Endpoint) []Endpoint {
	eps = slices.Clone(eps)
	for i, ep := range eps {
		s := ep.Settings
		eps[i].Settings = &apinetwork.EndpointSettings{
			IPAMConfig: s.IPAMConfig, Links: s.Links, Aliases: s.Aliases, DriverOpts: s.DriverOpts,
			GwPriority: s.GwPriority, NetworkID: s.NetworkID, MacAddress: ep.MAC,
		}
	}
	return eps
}

// Sandbox is the network namespace of a running container, and its published ports.
type Sandbox struct {
	NetNS string
	Ports apinetwork.PortMap
}

// Mount is one of a container's mounts.
type Mount struct {
	container.MountPoint
	Spec      mount.Mount
	Anonymous bool // a volume without a name, which rm -v of its last container removes
	// Lent is set for a volume that may belong to another stack. The container must get no more access than the mount
	// grants: nothing outside of the subpath, and no writes if the mount is read-only.
	Lent bool `json:",omitempty"`
	// Files is the id of the image with shipped files of which the volume has a copy, or "".
	Files string `json:",omitempty"`
	// Shown is the mount of that image, which the API shows in place of the volume. It is nil without Files.
	Shown *container.MountPoint `json:",omitempty"`
}

// Sealed reports whether a mount must never become writable for the container: an image or a lent volume that is
// mounted read-only.
func (m Mount) Sealed() bool { return !m.RW && (m.Type == mount.TypeImage || m.Lent) }

// OfPlugin reports whether the mount is a volume of a plugin.
func (m Mount) OfPlugin() bool {
	return m.Type == mount.TypeVolume && m.Driver != "" && m.Driver != hostinfo.VolumeLocal
}

// State is the state of a container, with the exit of its last run.
type State struct {
	Status          container.ContainerState
	Pid             int
	ExitCode        int
	Error           string
	OOM             bool
	OOMKills        uint64 `json:",omitempty"` // the kills of this run that were reported
	Started         time.Time
	Finished        time.Time
	PausedForCommit bool `json:"Borrowed,omitempty"` // paused only for a commit; after a crash, the next daemon resumes it
	UserStop        bool // stopped by a user: unless-stopped does not start it at boot
	Health          *container.Health
	WasRunning      bool // it was started at least once
	Halted          bool `json:",omitempty"` // the host's shutdown stopped it or came before its start; only set for tasks
	Purge           bool // its removal has begun, and removes its anonymous volumes too
}

// Running reports whether the container has a process, paused or not.
func (st State) Running() bool {
	return st.Status == container.StateRunning || st.Status == container.StatePaused
}

var validName = regexp.MustCompile(`^[a-zA-Z0-9][a-zA-Z0-9_.-]+$`)

// ValidName reports whether name is valid for containers and volumes.
func ValidName(name string) bool { return validName.MatchString(name) }
