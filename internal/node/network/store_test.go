package network

import (
	"net/netip"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skep-dev/skep/internal/node/network/jsondir"
)

// TestRecordsOfEarlierReleases: a daemon reads what earlier ones have stored, since containers
// run on while it is replaced.
func TestRecordsOfEarlierReleases(t *testing.T) {
	dir := t.TempDir()
	for name, text := range map[string]string{
		"networks/n1": `{"ID":"n1","Name":"far","Driver":"bridge","Created":"2026-01-02T03:04:05Z","NoIPv4":false,"IPv6":false,
			"Subnets":[{"Prefix":"10.70.0.0/24","Gateway":"10.70.0.1","Lease":"p1"}],"IPAM":{"Driver":"phone"},"Link":"br-n1","MTU":1500,"ICC":true,
			"Masquerade":true,"HostIP":"0.0.0.0","Held":"claim1"}`,
		"sandboxes/c1": `{"ContainerID":"c1","Name":"web","Hostname":"web","NetNS":"/run/netns/x","Dir":"/var/c1","Endpoints":[{"NetworkID":"n1","NetworkName":"far",
			"EndpointID":"e1","Addr":"10.70.0.9/24","Gateway":"10.70.0.1","Addr6":"","Gateway6":"","LinkLocal":null,"MAC":"02:42:0a:46:00:09","Aliases":null,
			"DNSNames":["web"],"Kind":"bridge","IfName":"eth0","HostLink":"vethe1","Sysctls":null,"Links":null,"Priority":0,"Hidden":false,"External":false,
			"Task":"claim2","Ingress":false}],"Ports":[{"Proto":"tcp","ContainerPort":80,"HostIP":"0.0.0.0","HostPort":8080}],
			"Published":{"80/tcp":[{"HostIp":"","HostPort":"8080"}]},"DNS":null,"Resolver":true,"Guarded":true,"NoIPv6":false}`,
	} {
		path := filepath.Join(dir, name+".json")
		must(t, os.MkdirAll(filepath.Dir(path), 0o700))
		must(t, os.WriteFile(path, []byte(text), 0o600))
	}
	st := newStore(jsondir.Dir{Path: dir + "/networks"}, jsondir.Dir{Path: dir + "/sandboxes"})
	must(t, st.load())
	if diff := cmp.Diff(map[string]bool{"claim1": true, "claim2": true}, st.claims()); diff != "" {
		t.Errorf("claims (-want +got):\n%s", diff)
	}
	s := st.sandbox("c1")
	if s == nil || s.served || !s.Resolver || !s.Guarded || len(s.Published) != 1 || len(s.Ports) != 1 {
		t.Fatalf("sandbox: %+v", s)
	}
	want := binding{Proto: "tcp", ContainerPort: 80, HostIP: netip.IPv4Unspecified(), HostPort: 8080}
	if ep := s.in("n1"); s.Ports[0] != want || ep == nil || ep.HostLink != "vethe1" || ep.IfName != "eth0" {
		t.Errorf("port %+v, endpoint %+v", s.Ports[0], ep)
	}
	if got := st.lookup("n1", "WEB"); len(got) != 1 || got[0] != netip.MustParseAddr("10.70.0.9") {
		t.Errorf("lookup of its name = %v, want 10.70.0.9", got)
	}
	if r := st.network("far"); r == nil || !r.Leased() || r.Subnet(false).Lease != "p1" || !r.ICC {
		t.Errorf("network: %+v", r)
	}
}
