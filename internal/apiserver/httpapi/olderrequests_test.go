package httpapi

import (
	"strings"
	"testing"

	"github.com/moby/moby/api/types/network"
)

// TestRequestsOfOlderVersions: a field that is missing, or in another place, has the meaning of the client's
// version.
func TestRequestsOfOlderVersions(t *testing.T) {
	e := &fakeEngine{}
	srv, _ := serve(t, e, &fakeImages{})
	create := func(version, more string) (int, string) {
		return do(t, srv, "POST", "/v"+version+"/containers/create", "application/json", strings.NewReader(`{"Image":"i",`+more+`}`))
	}
	for version, want := range map[string]string{"1.39": "shareable", "1.40": ""} {
		if code, msg := create(version, `"HostConfig":{}`); code != 201 || string(e.created.Request.HostConfig.IpcMode) != want {
			t.Errorf("%s: %d %s, IPC %q", version, code, msg, e.created.Request.HostConfig.IpcMode)
		}
	}
	for version, want := range map[string]int{"1.52": 1, "1.53": 0} {
		create(version, `"HostConfig":{"PortBindings":{"80/tcp":[]}}`)
		if got := e.created.Request.HostConfig.PortBindings[network.MustParsePort("80/tcp")]; len(got) != want {
			t.Errorf("%s: an empty list of bindings became %v", version, got)
		}
	}
	for version, shallow := range map[string]bool{"1.43": true, "1.44": false} {
		create(version, `"HostConfig":{"Mounts":[{"Type":"bind","Source":"/a","Target":"/b","ReadOnly":true}]}`)
		o := e.created.Request.HostConfig.Mounts[0].BindOptions
		if shallow != (o != nil && o.ReadOnlyNonRecursive) {
			t.Errorf("%s: a read-only mount has %+v", version, o)
		}
	}
	for _, more := range []string{`"HostConfig":{"NetworkMode":"n"}`, `"HostConfig":{"NetworkMode":"n"},"NetworkingConfig":{"EndpointsConfig":{"n":{"Aliases":["a"]}}}`} {
		create("1.41", `"MacAddress":"02:00:00:00:00:09",`+more)
		if ep := e.created.Request.NetworkingConfig.EndpointsConfig["n"]; ep == nil || ep.MacAddress.String() != "02:00:00:00:00:09" {
			t.Errorf("%s: %+v", more, ep)
		}
	}
	for more, want := range map[string]string{
		`"MacAddress":"x"`: "invalid MAC address: x",
		`"MacAddress":"02:00:00:00:00:09","HostConfig":{"NetworkMode":"host"}`: "conflicting options: mac-address and the network mode",
		`"NetworkingConfig":{"EndpointsConfig":{"a":{},"b":{}}}`:               "Container cannot be connected to network endpoints: a, b",
	} {
		if code, msg := create("1.43", more); code != 400 || msg != want {
			t.Errorf("%s: %d %s, want %s", more, code, msg, want)
		}
	}
}
