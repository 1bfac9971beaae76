package network

import (
	"net/netip"
	"reflect"
	"testing"

	"github.com/moby/moby/api/types/network"

	"github.com/skep-dev/skep/internal/nodeapi"
)

func TestServicesAreShownWithTheirTasks(t *testing.T) {
	at := netip.MustParseAddr
	got := serviceInfo(&nodeapi.VirtualService{ServiceID: "s1", Name: "web", VIP: at("10.0.1.2")}, []nodeapi.Endpoint{
		{TaskID: "t1", ServiceID: "s1", Addr: at("10.0.1.3"), DataAddr: at("10.9.0.1"), Names: []string{"web.1.t1"}},
		{TaskID: "t2", ServiceID: "s2", Addr: at("10.0.1.4"), DataAddr: at("10.9.0.1"), Names: []string{"db.1.t2"}},
		{TaskID: "t3", ServiceID: "s1", Addr: at("10.0.1.5"), DataAddr: at("10.9.0.2"), Names: []string{"web.2.t3"}},
	})
	want := network.ServiceInfo{VIP: at("10.0.1.2"), Ports: []string{}, Tasks: []network.Task{
		{Name: "web.1.t1", EndpointID: "t1", EndpointIP: at("10.0.1.3"), Info: map[string]string{"Host IP": "10.9.0.1"}},
		{Name: "web.2.t3", EndpointID: "t3", EndpointIP: at("10.0.1.5"), Info: map[string]string{"Host IP": "10.9.0.2"}},
	}}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
