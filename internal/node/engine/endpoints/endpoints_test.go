package endpoints

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"
	apinetwork "github.com/moby/moby/api/types/network"

	"github.com/skep-dev/skep/internal/node/engine/record"
)

// named is a network manager that knows its networks' names.
type named struct{ Networks }

func (named) NameOf(ref string) string {
	for id, name := range map[string]string{"aaa111": "front", "bbb222": "back", "ccc333": "host"} {
		if ref == name || strings.HasPrefix(id, ref) {
			return name
		}
	}
	return ""
}

// TestNetworkReferencesAreResolved checks that a name, an id and a prefix of the id mean the same network.
func TestNetworkReferencesAreResolved(t *testing.T) {
	c := &Connector{Networks: named{}}
	for _, mode := range []string{"front", "aaa111", "aaa"} {
		for _, key := range []string{"front", "aaa111", "aaa"} {
			rec := record.Record{Config: &container.Config{}, HostConfig: &container.HostConfig{NetworkMode: container.NetworkMode(mode)}}
			err := c.Set(&rec, &apinetwork.NetworkingConfig{EndpointsConfig: map[string]*apinetwork.EndpointSettings{
				key: {Aliases: []string{"a"}}, "front": {Aliases: []string{"b"}}, "back": nil,
			}})
			if err != nil || len(rec.Endpoints) != 2 || rec.Endpoints[0].Network != "front" || rec.Endpoints[1].Network != "back" {
				t.Fatalf("mode %s, endpoint %s: %+v, %v", mode, key, rec.Endpoints, err)
			}
			if got := rec.Endpoints[0].Settings.Aliases; !slices.Contains(got, "b") {
				t.Errorf("mode %s, endpoint %s: aliases %q", mode, key, got)
			}
		}
	}
	rec := record.Record{Config: &container.Config{}, HostConfig: &container.HostConfig{NetworkMode: "ccc333"}}
	if err := c.Set(&rec, nil); err != nil || !rec.HostConfig.NetworkMode.IsHost() {
		t.Errorf("the host's network by its id: %s, %v", rec.HostConfig.NetworkMode, err)
	}
}

// TestNameWinsOverIDPrefix checks that a network's name is never taken for the prefix of another network's
// id.
func TestNameWinsOverIDPrefix(t *testing.T) {
	c := &Connector{Networks: named{}}
	rec := record.Record{Endpoints: []record.Endpoint{
		{Network: "other", Settings: &apinetwork.EndpointSettings{NetworkID: "back99"}},
		{Network: "back", Settings: &apinetwork.EndpointSettings{NetworkID: "bbb222"}},
	}}
	for ref, want := range map[string]string{"back": "back", "bbb": "back", "back9": "other", "front": ""} {
		if got, err := c.Find(rec, ref); got.Network != want || (err == nil) != (want != "") {
			t.Errorf("%s: endpoint in %q, want %q: %v", ref, got.Network, want, err)
		}
	}
}

// TestEndpointsDecideNetworks checks that a container is in the networks of its endpoints, and in the default
// network only if it has none.
func TestEndpointsDecideNetworks(t *testing.T) {
	c := &Connector{Networks: named{}}
	for mode, want := range map[container.NetworkMode]string{"default": "back", "bridge": "back", "front": "back", "back": "back"} {
		rec := record.Record{Config: &container.Config{}, HostConfig: &container.HostConfig{NetworkMode: mode}}
		err := c.Set(&rec, &apinetwork.NetworkingConfig{EndpointsConfig: map[string]*apinetwork.EndpointSettings{"back": {}}})
		if err != nil || len(rec.Endpoints) != 1 || rec.Endpoints[0].Network != want {
			t.Errorf("mode %s: %+v, %v", mode, rec.Endpoints, err)
		}
	}
}

// TestInvalidEndpointSettings checks that settings that a network does not support are refused on create and
// connect. Options of other drivers are ignored.
func TestInvalidEndpointSettings(t *testing.T) {
	ip := &apinetwork.EndpointIPAMConfig{IPv4Address: netip.MustParseAddr("10.1.2.3")}
	option := func(name, value string) *apinetwork.EndpointSettings {
		return &apinetwork.EndpointSettings{DriverOpts: map[string]string{name: value}}
	}
	for _, tt := range []struct {
		network string
		s       *apinetwork.EndpointSettings
		want    string
	}{
		{"front", &apinetwork.EndpointSettings{IPAMConfig: ip, Aliases: []string{"a"}}, ""},
		{"none", &apinetwork.EndpointSettings{IPAMConfig: ip}, "user defined networks only"},
		{"bridge", &apinetwork.EndpointSettings{IPAMConfig: ip}, "user defined networks only"},
		{"bridge", &apinetwork.EndpointSettings{Aliases: []string{"a"}}, "only supported for user-defined networks"},
		{"front", option("com.example.colour", "red"), ""},
		{"front", option("com.docker.network.endpoint.ifname", "a/b"), "invalid com.docker.network.endpoint.ifname"},
	} {
		c := &Connector{Networks: named{}}
		rec := record.Record{Config: &container.Config{}, HostConfig: &container.HostConfig{NetworkMode: container.NetworkMode(tt.network)}}
		err := c.Set(&rec, &apinetwork.NetworkingConfig{EndpointsConfig: map[string]*apinetwork.EndpointSettings{tt.network: tt.s}})
		if (err == nil) != (tt.want == "") || err != nil && !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: %+v: %v, want %q", tt.network, tt.s, err, tt.want)
		}
		_, err = c.New(record.Record{HostConfig: &container.HostConfig{NetworkMode: "back"}}, tt.network, tt.s)
		if (err == nil) != (tt.want == "") || err != nil && !strings.Contains(err.Error(), tt.want) {
			t.Errorf("connect to %s: %+v: %v, want %q", tt.network, tt.s, err, tt.want)
		}
	}
	for port, fine := range map[string]bool{"": true, "0": true, "8080": true, "8080-8090": true, "aa80": false, "70000": false} {
		err := CheckPorts(apinetwork.PortMap{apinetwork.MustParsePort("80/tcp"): {{HostPort: port}}})
		if (err == nil) != fine {
			t.Errorf("host port %q: %v", port, err)
		}
	}
}
