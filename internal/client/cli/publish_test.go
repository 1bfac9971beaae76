package cli

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/specs/labels"
)

// TestPublishRm checks that exactly the named mapping is removed. If it does not exist, the error lists
// the existing ones.
func TestPublishRm(t *testing.T) {
	var sent *swarm.ServiceSpec
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Api-Version", "1.52")
		w.Header().Set("Content-Type", "application/json")
		switch {
		case strings.HasSuffix(r.URL.Path, "/services/web"):
			io.WriteString(w, `{"ID":"s1","Spec":{"Name":"web","TaskTemplate":{"ContainerSpec":{"Image":"a"}},"EndpointSpec":{"Ports":[
				{"Protocol":"tcp","TargetPort":80,"PublishedPort":8140,"PublishMode":"ingress"},
				{"Protocol":"tcp","TargetPort":80,"PublishedPort":8141,"PublishMode":"ingress"},
				{"Protocol":"tcp","TargetPort":81,"PublishedPort":8142,"PublishMode":"host"}]}}}`)
		case strings.HasSuffix(r.URL.Path, "/services/s1/update"):
			sent = &swarm.ServiceSpec{}
			if err := json.NewDecoder(r.Body).Decode(sent); err != nil {
				t.Error(err)
			}
			io.WriteString(w, `{}`)
		}
	}))
	t.Cleanup(srv.Close)
	host := map[string]string{"DOCKER_HOST": "tcp://" + srv.Listener.Addr().String()}
	for _, c := range []struct {
		args string
		left []uint32
		err  string
	}{
		{"--publish-rm 81", []uint32{8140, 8141}, ""},
		{"--publish-rm published=8141,target=80", []uint32{8140, 8142}, ""},
		{"--publish-rm 8140:80", []uint32{8141, 8142}, ""},
		{"--publish-rm 80", []uint32{8142}, ""},
		{"--publish-rm 80 --publish-add 8140:80", []uint32{8140, 8142}, ""},
		{"--publish-rm 81 --publish-add 8150:81", []uint32{8140, 8141, 8150}, ""},
		{"--publish-rm 9999", nil, "service web does not publish 9999/tcp: it publishes 8140:80/tcp (ingress), 8141:80/tcp (ingress), 8142:81/tcp (host)"},
		{"--publish-rm 80/udp", nil, "service web does not publish 80/udp"},
		{"--publish-rm 8888:80", nil, "service web does not publish 8888:80/tcp"},
	} {
		sent = nil
		got := typed(t, "skep", host, append(append([]string{"service", "update", "-d"}, strings.Fields(c.args)...), "web")...)
		if c.err != "" {
			if got.code != 1 || !strings.Contains(got.err, c.err) || sent != nil {
				t.Errorf("%s: %+v, sent %v", c.args, got, sent)
			}
			continue
		}
		if got.code != 0 || sent == nil {
			t.Errorf("%s: %+v", c.args, got)
			continue
		}
		var left []uint32
		for _, p := range sent.EndpointSpec.Ports {
			left = append(left, p.PublishedPort)
		}
		if d := cmp.Diff(c.left, left); d != "" {
			t.Errorf("%s: want - left +\n%s", c.args, d)
		}
	}
}

func TestListsOfServicesShowTheAddressesOfPorts(t *testing.T) {
	host := map[string]string{"DOCKER_HOST": daemonOf(t, map[string]string{"GET /services": `[{"ID":"s1","ServiceStatus":{},
		"Spec":{"Name":"shop_web","Labels":{"` + labels.PublishAddress + `":"127.0.0.1"},"TaskTemplate":{"ContainerSpec":{}}},
		"Endpoint":{"Ports":[{"Protocol":"tcp","TargetPort":80,"PublishedPort":3000,"PublishMode":"ingress"}]}}]`})}
	for _, line := range []string{"service ls", "stack services shop"} {
		for name, want := range map[string]string{"skep": " 127.0.0.1:3000->80/tcp", "docker": " *:3000->80/tcp"} {
			if got := typed(t, name, host, strings.Fields(line)...); !strings.Contains(got.out, want) {
				t.Errorf("%s %s: %+v", name, line, got)
			}
		}
	}
}

func TestAHugeRangeOfPortsIsRefusedBeforeItIsParsed(t *testing.T) {
	env := echoingDaemon(t)
	for _, flag := range []string{"create --publish", "update --publish-add", "update --publish-rm"} {
		got := typed(t, NameSkep, env, strings.Fields("service "+flag+" 1000-60000:1000-60000 web")...)
		if got.code == 0 || !strings.Contains(got.err, "has 59001 ports") {
			t.Errorf("%s: %+v", flag, got)
		}
	}
}
