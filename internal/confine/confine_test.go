package confine

import (
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/labels"
)

func TestVolumeOptions(t *testing.T) {
	rights := &cluster.ClientRights{Role: cluster.RoleOperate, HostPaths: []string{"/srv"}}
	for _, c := range []struct{ typ, device, o, refused string }{
		{"nfs", ":/data", "addr=10.0.0.9,rw,nfsvers=4.1,nolock,soft,timeo=600,sec=sys", ""},
		{"cifs", "//nas/share", "addr=nas,username=a,password=b,vers=3.0,file_mode=0660,uid=1000,nobrl", ""},
		{"tmpfs", "tmpfs", "size=100m,uid=1000,noexec", ""},
		{"none", "/srv", "bind,ro", ""},
		{"none", "/srv/link/..", "bind", "the host path /srv/link/.."},
		{"bind", "/etc", "", "the host path /etc"},
		{"nfs", "/etc", "addr=a,rbind", "the mount option rbind"},
		{"none", "/srv", "bind,rshared", `a volume of type "none"`},
		{"", "/etc", "", `a volume of type ""`},
		{"overlay", "overlay", "lowerdir=/etc", `a volume of type "overlay"`},
		{"nfs", ":/x", "addr=::%lo", "the mount option addr=::%lo"},
		{"cifs", `\\127.0.0.1\share`, "guest", "the file server 127.0.0.1"},
		{"cifs", "//nas/share", "cruid=0", "the mount option cruid"},
	} {
		v := volume.CreateRequest{DriverOpts: map[string]string{"type": c.typ, "device": c.device, "o": c.o}}
		if got := NewVolume(&v, rights).String(); got != c.refused {
			t.Errorf("%v: %q, want %q", v.DriverOpts, got, c.refused)
		}
	}
}

func TestLogAddresses(t *testing.T) {
	for address, allowed := range map[string]bool{
		"": true, "udp://logs.test:9000": true, "localhost:24224": true, "tcp://10.0.0.9:7777": true,
		"unix:///dev/log": false, " unix:///dev/log": false, "tcp://:7777": false, "tcp://0.0.0.0:7777": false, "LOCALHOST.:2375": false,
		"tcp://169.254.1.1:514": false, "tcp://[::1]:7777": false, "tcp://[::%25lo]:7777": false, "unix:/dev/log": false,
	} {
		if found := Log(map[string]string{"fluentd-address": address}, &cluster.ClientRights{}); (len(found) == 0) != allowed {
			t.Errorf("%q: %v", address, found)
		}
	}
}

func TestHintsAreSafeToPaste(t *testing.T) {
	for want, got := range map[string]string{
		`update ci --host-path-add '/x'\''; reboot?'`: Hint("ci", "--host-path-add", "/x'; reboot\n"),
		"update shop-team --role admin":               Hint("a (b) c (shop-team, ops)", "--role", "admin"),
	} {
		if !strings.HasSuffix(got, want) {
			t.Errorf("%s, want %s", got, want)
		}
	}
}

// adminLabels are the labels that are left out of allowedLabels on purpose.
var adminLabels = slices.Concat(
	[]string{labels.Devices, labels.IPC, labels.PID, labels.Privileged, labels.PublishFloat, labels.UTS},    // they reach the host
	[]string{labels.AlertAfter, labels.Allow, labels.AvoidSubnets, labels.Pin, labels.SSH, labels.Underlay}, // of the swarm and its nodes
	[]string{labels.PublicAddress, labels.RebootWindow},
	// They mark what skep itself creates.
	[]string{labels.EnvTemplates, labels.Gateway, labels.GatewayCert, labels.GatewayCredentials, labels.HookOf, labels.OneOff},
	[]string{labels.GatewayDomain, labels.Registry, labels.RegistryCA, labels.Whoami},
	[]string{labels.AuthorRevision}, // package access removes it before the check
	[]string{labels.LinkLocal},
)

func TestEachLabelIsAllowedOrKeptForAdmins(t *testing.T) {
	for _, l := range labels.All() {
		refused := len(Labels(map[string]string{l.Name: l.Example})) > 0
		if refused != slices.Contains(adminLabels, l.Name) {
			t.Errorf("decide who may set %s: it must be either in allowedLabels or in adminLabels", l.Name)
		}
	}
}
