package confine

import (
	"maps"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/cluster"
)

// logOptions are the options of log drivers that name no file and no address.
var logOptions = strings.Fields(`mode max-buffer-size max-size max-file compress tag labels labels-regex env env-regex
	cache-disabled cache-max-size cache-max-file cache-compress syslog-facility syslog-format syslog-tls-skip-verify
	gelf-compression-level gelf-compression-type gelf-tcp-max-reconnect gelf-tcp-reconnect-delay
	fluentd-async fluentd-async-reconnect-interval fluentd-buffer-limit fluentd-max-retries fluentd-read-timeout
	fluentd-request-ack fluentd-retry-wait fluentd-sub-second-precision fluentd-write-timeout`)

// logAddresses and logFiles are the other options of skep's own log drivers.
var (
	logAddresses = []string{"syslog-address", "gelf-address", "fluentd-address"}
	logFiles     = []string{"syslog-tls-ca-cert", "syslog-tls-cert", "syslog-tls-key"}
)

// BuiltInLogOption reports whether one of skep's own log drivers has an option.
func BuiltInLogOption(key string) bool {
	return slices.Contains(logOptions, key) || slices.Contains(logAddresses, key) || slices.Contains(logFiles, key)
}

// CollectorPorts are the standard ports of syslog, GELF and Fluentd. Everyone may send logs to them on the host's loopback,
// as these drivers do without an address.
func CollectorPorts() []string { return []string{"514", "601", "6514", "12201", "24224"} }

// Log returns the options of a log driver that make the daemon read a file of the host or connect to the host.
func Log(options map[string]string, r *cluster.ClientRights) (found Options) {
	for _, key := range slices.Sorted(maps.Keys(options)) {
		switch value := options[key]; {
		case slices.Contains(logAddresses, key):
			found.add(!allowedCollector(value), "the log option %s=%s", key, value)
		case slices.Contains(logFiles, key):
			if value != "" && !r.MayMount(value) {
				found = append(found, Option{"the log option " + key + "=" + value, "--host-path-add", value})
			}
		default:
			found.add(!slices.Contains(logOptions, key), "the log option %s", key)
		}
	}
	return found
}

// allowedCollector reports whether everyone may send logs to an address. The logger checks what a name resolves to.
func allowedCollector(address string) bool {
	if !strings.Contains(address, "/") { // unix:/path has a scheme too
		address = "tcp://" + address
	}
	u, err := url.Parse(address)
	if err != nil || !slices.Contains([]string{"tcp", "udp", "tls", "tcp+tls"}, u.Scheme) {
		return false
	}
	if host := u.Hostname(); host != "" && !OfHost(host) {
		return true
	}
	a, _ := netip.ParseAddr(u.Hostname()) // zero for a name
	return !a.IsLinkLocalUnicast() && (u.Port() == "" || slices.Contains(CollectorPorts(), u.Port()))
}
