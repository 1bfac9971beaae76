package confine

import (
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/internal/cluster"
)

// commonFlags are the options of mount(8) that concern the mounted file system only.
var commonFlags = strings.Fields(`defaults rw ro suid nosuid dev nodev exec noexec sync async dirsync atime noatime diratime
	nodiratime relatime norelatime strictatime nostrictatime lazytime nolazytime mand nomand _netdev nofail`)

// nfsOptions are those of nfs(5) that use no credentials and no cache of the host.
var nfsOptions = strings.Fields(`addr port proto tcp udp vers nfsvers minorversion soft softerr hard softreval nosoftreval intr nointr
	timeo retrans retry rsize wsize ac noac acregmin acregmax acdirmin acdirmax actimeo bg fg nconnect max_connect rdirplus
	nordirplus sharecache nosharecache resvport noresvport lookupcache lock nolock local_lock cto nocto acl noacl namlen mountport
	mountproto mountvers mountaddr clientaddr sloppy nofsc write sec`)

// fileSystems are the types of volumes that have no data of the host, with their options. tmpcopyup is not among them: runc
// copies by path, and follows a link to the host that another container puts into a volume meanwhile.
var fileSystems = map[string][]string{
	"tmpfs": strings.Fields("size mode uid gid nr_inodes nr_blocks huge noswap inode32 inode64 mpol notmpcopyup private rprivate"),
	"nfs":   nfsOptions,
	"nfs4":  nfsOptions,
	"cifs": strings.Fields(`addr ip port user username pass password password2 dom domain workgroup guest vers uid gid forceuid
		noforceuid forcegid noforcegid file_mode dir_mode iocharset cache actimeo acregmax acdirmax closetimeo rsize wsize bsize
		soft hard intr nointr perm noperm brl nobrl serverino noserverino mfsymlinks sfu seal sign unix nounix mapchars nomapchars
		mapposix nomapposix nocase ignorecase nosharesock nostrictsync nohandlecache nolease nodfs echo_interval user_xattr
		nouser_xattr acl noacl cifsacl idsfromsid modefromsid persistenthandles resilienthandles multichannel max_channels sec`),
}

// diskTypes are the file systems of cluster volumes besides fileSystems, and diskFlags their options.
var (
	diskTypes = []string{"", "ext2", "ext3", "ext4", "xfs", "btrfs"}
	diskFlags = strings.Fields("discard nodiscard nouuid acl noacl user_xattr errors=remount-ro data=ordered data=writeback data=journal")
)

// anonymousSecurity are the values of the option sec that use no Kerberos ticket of the host.
var anonymousSecurity = strings.Fields("none sys ntlm ntlmi ntlmv2 ntlmv2i ntlmssp ntlmsspi")

// mountOptions checks the words of the mount option o.
func mountOptions(fileSystem, o string) (found Options) {
	for word := range strings.SplitSeq(o, ",") {
		key, value, _ := strings.Cut(word, "=")
		switch {
		case word == "" || slices.Contains(commonFlags, word):
		case !slices.Contains(fileSystems[fileSystem], key):
			found.add(true, "the mount option %s", key) // the value may be a password
		case key == "sec":
			found.add(!slices.Contains(anonymousSecurity, value), "the mount option %s", word)
		case key == "addr" || key == "ip" || key == "mountaddr":
			found.add(OfHost(value), "the mount option %s", word)
		}
	}
	return found
}

// driver returns what only admin may set in the driver of a volume and its options. A plugin or a local file system can
// expose any data of the host; network file systems and tmpfs cannot.
func driver(name string, options map[string]string, r *cluster.ClientRights) (found Options) {
	if name != "" && name != "local" {
		return Named("the volume driver %s", name)
	}
	for _, key := range slices.Sorted(maps.Keys(options)) {
		found.add(strings.Contains(options[key], "{{"), "a template in the volume option %s", key)
	}
	typ, device := options["type"], options["device"]
	switch {
	case len(found) > 0 || len(options) == 0:
		return found
	case binds(options) && path.IsAbs(device):
		return hostPath(device, r)
	case fileSystems[typ] == nil:
		return Named("a volume of type %q", typ)
	}
	if server, _, _ := strings.Cut(strings.TrimLeft(strings.ReplaceAll(device, `\`, "/"), "/"), "/"); typ == "cifs" {
		found.add(OfHost(server), "the file server %s", server)
	}
	return append(found, mountOptions(typ, options["o"])...)
}

func isBind(word string) bool { return word == "bind" || word == "rbind" }

// binds reports whether a volume is a path of the host, and has no other special options.
func binds(options map[string]string) bool {
	words := strings.Split(options["o"], ",")
	bound := options["type"] == "bind" || slices.ContainsFunc(words, isBind)
	return bound && len(mountOptions("", strings.Join(slices.DeleteFunc(words, isBind), ","))) == 0
}

// NewVolume returns what only admin may set in a new volume.
func NewVolume(v *volume.CreateRequest, r *cluster.ClientRights) Options {
	found := slices.Concat(Labels(v.Labels), Reserved("volume", v.Name))
	if v.ClusterVolumeSpec == nil {
		return append(found, driver(v.Driver, v.DriverOpts, r)...)
	}
	for _, key := range slices.Sorted(maps.Keys(v.DriverOpts)) { // it may name a path, a share or a volume to clone
		found.add(true, "the volume option %s of a plugin", key)
	}
	if mode := v.ClusterVolumeSpec.AccessMode; mode != nil && mode.MountVolume != nil { // the plugin mounts as root
		typ := mode.MountVolume.FsType
		found.add(fileSystems[typ] == nil && !slices.Contains(diskTypes, typ), "a volume of type %q", typ)
		for word := range strings.SplitSeq(strings.Join(mode.MountVolume.MountFlags, ","), ",") {
			if !slices.Contains(diskFlags, word) {
				found = append(found, mountOptions(typ, word)...)
			}
		}
	}
	return found
}

// Volume returns why only admin may mount an existing volume. The driver and options of a plugin's volume are not
// checked: it is for every client for which an admin has created it.
func Volume(v *volume.Volume, r *cluster.ClientRights) Options {
	found := slices.Concat(Labels(v.Labels), Reserved("volume", v.Name))
	if v.Driver != "local" || v.ClusterVolume != nil {
		return found
	}
	// A tmpfs or a network file system has no data of the host, unless an option makes it a bind mount.
	if fileSystems[v.Options["type"]] != nil && !slices.ContainsFunc(strings.Split(v.Options["o"], ","), isBind) {
		return found // its options were allowed, or an admin has chosen them
	}
	for _, o := range driver("", v.Options, r) {
		o.Name += " (the volume " + v.Name + ")"
		found = append(found, o)
	}
	return found
}
