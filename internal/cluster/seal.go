package cluster

import (
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// Seal is the boundary of a sealed stack: what it has beyond its own names. docs/operate/security.md has the rules.
type Seal struct {
	SealLists
	// Memory and NanoCPUs limit what its tasks and builds use together on each node, and what its tasks reserve in the
	// whole swarm.
	Memory, NanoCPUs int64
	// Since is when the stack was sealed. Tasks that were created earlier do not have the limits. It is zero only for
	// a preview, by which workers recognise one.
	Since time.Time
	// ForDraft means that the seal was made for a draft and has not been changed since. It goes if that draft is discarded.
	ForDraft bool `json:",omitempty"`
	// NoDefaultHost means that an admin has removed the stack's default host name, so that no deploy adds it again.
	NoDefaultHost bool `json:",omitempty"`
	// ClosedCopy means that the stack is a copy with no way in or out, no schedules and no backups.
	ClosedCopy bool `json:",omitempty"`
}

// SealLists are the settings of a seal that are lists.
type SealLists struct {
	// HostNames are the names that its routes may have; "*.example.com" stands for all names below example.com.
	HostNames []string `json:",omitempty"`
	// Ports are the ports that it may publish in the routing mesh.
	Ports []uint16 `json:",omitempty"`
	// Addresses are the private addresses that its tasks and builds may reach at all ports.
	Addresses []netip.Prefix `json:",omitempty"`
	// Doors are the single ports that its tasks may reach. Its builds reach those with an address.
	Doors []Door `json:",omitempty"`
	// Registries are the registries at private addresses that it may pull from, as HOST or HOST:PORT.
	Registries []string `json:",omitempty"`
	// Images are references that it may use as they are found on a node.
	Images []string `json:",omitempty"`
}

// Limits of every sealed stack.
const (
	SealedProcesses = 8192 // and threads, on each node
	SealedVolumes   = 500  // on each node
	// SealGrace is how long a task from before the seal may wait for its replacement, and how long any task may take to stop.
	SealGrace = 15 * time.Minute

	minSealMemory, minSealCPUs = 32 << 20, 1e8
	maxSealItems               = 100 // in each list but that of host names
	maxSealHostNames           = MaxAddedHostNames + maxSealItems
)

// SealedNetworkOptions are the options that the network of a sealed stack may have.
var SealedNetworkOptions = []string{"com.docker.network.driver.mtu", "encrypted"}

// IsTimeZone reports whether a path of a host has its time zone. A sealed stack does without such a mount.
func IsTimeZone(path string) bool { return path == "/etc/localtime" || path == "/etc/timezone" }

// FirstDynamicPort and LastDynamicPort are the range from which the swarm assigns published ports.
const FirstDynamicPort, LastDynamicPort = 30000, 32767

var (
	sealedName   = regexp.MustCompile(`^[a-z0-9][a-z0-9-]{0,39}$`)
	revisionName = regexp.MustCompile(`^(.+)\.revision\.[0-9]+$`)
	// registryHost is compiled when it is needed, since its long repeat would slow the start of every command.
	registryHost = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`^([a-z0-9.-]{1,253}|\[[0-9a-f:]{2,39}\])(:[0-9]{1,5})?$`)
	})
)

// Validate returns an error if a stack cannot have the seal.
func (s *Seal) Validate(stack string) error {
	switch {
	case !sealedName.MatchString(stack):
		return errs.Invalidf("the stack %.255q cannot be sealed: its name must have at most 40 lower-case letters, digits and hyphens", stack)
	case s.ClosedCopy && len(s.HostNames)+len(s.Ports)+len(s.Addresses)+len(s.Doors) > 0:
		return errs.Invalidf("the stack %s is an isolated copy, which can have no host names, ports, addresses or allowed connections", stack)
	case s.Memory < minSealMemory:
		return errs.Invalidf("a sealed stack needs at least %d MiB of memory", minSealMemory>>20)
	case s.NanoCPUs < minSealCPUs:
		return errs.Invalidf("a sealed stack needs at least %g CPUs", minSealCPUs/1e9)
	case max(len(s.Ports), len(s.Addresses), len(s.Doors), len(s.Registries), len(s.Images)) > maxSealItems:
		return errs.Invalidf("each list of a seal has at most %d items", maxSealItems)
	case len(s.HostNames) > maxSealHostNames:
		return errs.Invalidf("a seal has at most %d host names", maxSealHostNames)
	case len(s.DoorNetworks()) > maxDoorNetworks:
		return errs.Invalidf("the services that a seal opens can be in at most %d networks", maxDoorNetworks)
	}
	for _, d := range s.Doors {
		if err := d.validate(); err != nil {
			return err
		}
	}
	for _, n := range s.HostNames {
		if !labels.ValidHost(strings.TrimPrefix(n, "*.")) && !labels.ValidSiteHost(n) {
			return errs.Invalidf("invalid host name %.255q: write a DNS name in lower case, such as shop.example.com or *.example.com", n)
		}
	}
	for _, p := range s.Ports {
		if p == 0 || slices.Contains(ReservedPorts(), p) {
			return errs.Invalidf("a sealed stack cannot have the port %d", p)
		} else if p >= FirstDynamicPort && p <= LastDynamicPort {
			return errs.Invalidf("a sealed stack cannot have the port %d: the swarm assigns %d to %d to any service", p, FirstDynamicPort, LastDynamicPort)
		}
	}
	for _, a := range s.Addresses {
		if !a.IsValid() || a != a.Masked() {
			return errs.Invalidf("invalid network %s: write an address, or a network such as 10.0.5.0/24", a)
		}
	}
	for _, r := range s.Registries {
		if !registryHost().MatchString(r) {
			return errs.Invalidf("invalid registry %.255q: write HOST or HOST:PORT", r)
		}
	}
	return nil
}

// HasHostName reports whether HostNames covers a name or a wildcard.
func (s *Seal) HasHostName(name string) bool { return CoversHostName(s.HostNames, name) }

// CoversHostName reports whether one of the names or wildcards in a list covers a name or a wildcard.
func CoversHostName(list []string, name string) bool {
	return slices.ContainsFunc(list, func(listed string) bool {
		listed = strings.ToLower(strings.TrimSuffix(listed, "."))
		return name == listed || strings.HasPrefix(listed, "*.") && strings.HasSuffix(name, listed[1:])
	})
}

// Seals has the seals of a swarm by the names of their stacks.
type Seals map[string]*Seal

// OwnerOf returns the sealed stack that owns the name of an object, or "". A sealed stack owns STACK_… and its revisions.
// The case is ignored, as DNS does.
func (all Seals) OwnerOf(name string) string {
	stack, _, found := strings.Cut(strings.ToLower(name), "_")
	if !found {
		stack, found = StackOfRevision(stack)
	}
	if found && all[stack] != nil {
		return stack
	}
	return ""
}

// StackOfRevision reverses RevisionName. The name of the stack may have been shortened.
func StackOfRevision(name string) (stack string, isRevision bool) {
	if m := revisionName.FindStringSubmatch(name); m != nil {
		return m[1], true
	}
	return "", false
}
