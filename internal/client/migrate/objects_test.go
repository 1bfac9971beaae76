package migrate

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/image"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/plugin"
	"github.com/moby/moby/api/types/system"
)

func encode(v any) string {
	text, _ := json.Marshal(v)
	return string(text)
}

// wantParts checks the JSON of a value. A part that begins with "!" must be absent.
func wantParts(t *testing.T, v any, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if text, absent := strings.CutPrefix(part, "!"); strings.Contains(encode(v), text) == absent {
			t.Errorf("want %s in %s", part, encode(v))
		}
	}
}

func TestAServiceKeepsItsPortsAndRefersToTheNewObjects(t *testing.T) {
	s := decode[*service](t, `{"Spec":{"EndpointSpec":{"Ports":[{"TargetPort":80},{"TargetPort":80,"PublishedPort":8080}]},
		"TaskTemplate":{"Placement":{"Constraints":["node.id==old-node"]},"ContainerSpec":{"Image":"app@old-digest",
			"Secrets":[{"SecretID":"old-secret"}],"Configs":[{"ConfigID":"old-config"}]}}},
		"Endpoint":{"Ports":[{"TargetPort":80,"PublishedPort":8080},{"TargetPort":80,"PublishedPort":30001}]}}`)
	c := &creator{
		inventory: &inventory{Repinned: map[string]string{"app@old-digest": "app@digest"}}, nodeIDs: map[string]string{"old-node": "node"},
	}
	c.ids.Store("old-secret", "secret")
	c.ids.Store("old-config", "config")
	before := encode(s)
	wantParts(t, c.specFor(s), "!old-", `"app@digest"`, `"node.id==node"`, `"secret"`, `"config"`, ":30001", ":8080")
	if encode(s) != before {
		t.Error("the inventory has changed, and the way back needs it")
	}
}

func TestReplicasWithDataStayOnTheirNodes(t *testing.T) {
	const replicated, data = `"Mode":{"Replicated":{}}`, `"TaskTemplate":{"ContainerSpec":{"Mounts":[{"Source":"v"}]}}`
	inv := decode[*inventory](t, `{"Nodes":[{"ID":"1","Name":"a"},{"ID":"2","Name":"b"}],"Services":[
		{"Spec":{"Name":"db",`+replicated+`,`+data+`},"Replicas":[{"Slot":2,"Node":"1"},{"Slot":5,"Node":"2"}]},
		{"Spec":{"Name":"edge",`+replicated+`},"Endpoint":{"Ports":[{"PublishMode":"host"}]},"Replicas":[{"Slot":1,"Node":"1"}]},
		{"Spec":{"Name":"web",`+replicated+`},"Replicas":[{"Slot":1,"Node":"1"}]},
		{"Spec":{"Name":"agent","Mode":{"Global":{}},`+data+`},"Replicas":[{"Node":"1"}]},
		{"Spec":{"Name":"stranded",`+replicated+`,`+data+`},"Replicas":[{"Slot":1,"Node":"down"}]}]}`)
	c := &creator{inventory: inv, nodeIDs: map[string]string{"1": "new"}} // b has not joined
	for selected, want := range map[string]string{"ab": "[db.1=new db.2=b edge.1=new]", "b": "[db.2=b]", "": "[]"} {
		if got := fmt.Sprint(c.pins(func(n *node) bool { return strings.Contains(selected, n.Name) })); got != want {
			t.Errorf("for the nodes %q: got %s, want %s", selected, got, want)
		}
	}
	if got := only(inv.Services, inv.needsConstraint); len(got) != 1 || got[0].Spec.Name != "edge" {
		t.Errorf("on the way back, these get a constraint: %s", encode(got))
	}
}

func TestTheSwitchWaitsOnlyForTasksThatServedAtBothReadings(t *testing.T) {
	before := decode[*inventory](t, `{"Repinned":{"a":"b"},"Services":[{"Replicas":[{"ID":"steady","Serves":true},{"ID":"late"},{"ID":"ill","Serves":true}]}]}`)
	inv := decode[*inventory](t, `{"Services":[{"Replicas":[{"ID":"steady","Serves":true},{"ID":"late","Serves":true},{"ID":"ill"},{"ID":"new","Serves":true}]}]}`)
	inv.inherit(before)
	if got := only(inv.Services[0].Replicas, func(p replica) bool { return p.Serves }); len(got) != 1 || got[0].ID != "steady" || inv.Repinned["a"] != "b" {
		t.Errorf("it waits for %v, and has the images %v", got, inv.Repinned)
	}
}

func TestAContainerIsCreatedWithItsDataAndWithoutDockersIDs(t *testing.T) {
	const self, peer, netID = "aaaaaaaaaaaa", "bbbbbbbbbbbb", "cccccccccccc"
	anonymous := strings.Repeat("d", 64)
	for name, c := range map[string]struct {
		container string
		want      []string
	}{
		"an image's volume": {`"Mounts":[{"Type":"volume","Name":"` + anonymous + `","Destination":"/v","RW":true}]`, []string{`"Binds":["` + anonymous + `:/v"]`}},
		"-v without a name": {`"HostConfig":{"Binds":["/v/","x:/x"]},"Mounts":[{"Type":"volume","Name":"` + anonymous + `","Destination":"/v"}]`,
			[]string{`"Binds":["x:/x","` + anonymous + `:/v:ro"]`}},
		"--mount without a name": {`"HostConfig":{"Mounts":[{"Target":"/v/"}]},"Mounts":[{"Type":"volume","Name":"` + anonymous + `","Destination":"/v"}]`,
			[]string{`"Source":"` + anonymous + `"`, `"Binds":null`}},
		"another's namespaces": {`"Config":{"Hostname":"inherited"},"HostConfig":{"NetworkMode":"container:` + peer + `","VolumesFrom":["` + peer + `:ro"]}`,
			[]string{`"container:db"`, `"db:ro"`, "!inherited", "!" + peer}},
		"a link": {`"HostConfig":{"Links":["/db:/app/alias"]}`, []string{`"db:alias"`}},
		"a local network": {`"HostConfig":{"NetworkMode":"` + netID + `"},"NetworkSettings":{"Networks":{"lan":{"NetworkID":"` + netID +
			`0","Aliases":["` + self + `","www"],"IPAMConfig":{"IPv4Address":"10.0.0.5"}}}}`, []string{`"NetworkMode":"lan"`, `["www"]`, "10.0.0.5"}},
		"a swarm network": {`"NetworkSettings":{"Networks":{"mesh":{"IPAMConfig":{"IPv4Address":"10.0.0.5"}}}}`, []string{`"mesh"`, "!10.0.0.5"}},
	} {
		t.Run(name, func(t *testing.T) {
			n := decode[*node](t, `{"Networks":[{"Name":"lan"}],"Containers":[{"Id":"`+peer+`0","Name":"/db"},
				{"Id":"`+self+`0","Name":"/app","Config":{},"HostConfig":{},"NetworkSettings":{},`+c.container+`}]}`)
			wantParts(t, n.containerOptions(n.Containers[1]), c.want...)
		})
	}
}

func TestAContainerKeepsItsImageWhenTheTagHasMoved(t *testing.T) {
	n := decode[*node](t, `{"Containers":[{"Image":"new","Config":{"Image":"db"}},{"Image":"old","Config":{"Image":"db"}}]}`)
	n.images = []image.Summary{{ID: "new", RepoTags: []string{"db:latest"}}, {ID: "old"}}
	if n.pinChangedImages(); n.Containers[0].Config.Image != "db" || n.Containers[1].Config.Image != "old" {
		t.Errorf("the images are %s and %s", n.Containers[0].Config.Image, n.Containers[1].Config.Image)
	}
}

func TestANetworkKeepsWhatTheUserHasSet(t *testing.T) {
	const text = `{"Name":"ingress","Driver":"overlay","Internal":true,"IPAM":{"Config":[{"Subnet":"10.9.0.0/24"}]},
		"Options":{"encrypted":"","com.docker.network.driver.overlay.vxlanid_list":"4097"}}`
	w := decode[network.Network](t, text)
	wantParts(t, networkOptions(w), "10.9.0.0/24", "encrypted", `"Internal":true`, "!vxlanid")
	for _, c := range []struct {
		from, to string
		want     bool
	}{{"4097", "4100", true}, {"encrypted", "plain", false}, {"10.9.", "10.8.", false}, {"ingress", "other", false}} {
		if satisfies(decode[network.Network](t, strings.Replace(text, c.from, c.to, 1)), w) != c.want {
			t.Errorf("an ingress network with %s for %s: want kept %t", c.to, c.from, c.want)
		}
	}
}

func TestOnlyDockersOwnBridgesAreRemoved(t *testing.T) {
	for name, want := range map[string]string{"docker0": "[docker0 br-0123456789ab]", "br0": "[br-0123456789ab]"} {
		n := decode[*node](t, `{"Networks":[{"Name":"bridge","Driver":"bridge","Options":{"com.docker.network.bridge.name":"`+name+`"}},
			{"Name":"app","Id":"0123456789abcdef","Driver":"bridge"},{"Name":"lan","Driver":"macvlan"}]}`)
		if got := fmt.Sprint(n.bridges()); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestAPluginGetsTheSettingsThatDiffer(t *testing.T) {
	p := decode[plugin.Plugin](t, `{"Config":{"Mounts":[{"Name":"state","Source":"/new","Settable":["source"]}],"Env":[
		{"Name":"DEBUG","Value":"0","Settable":["value"]},{"Name":"KEY","Settable":["value"]},{"Name":"FIXED"}]},
		"Settings":{"Env":["DEBUG=0","KEY=k","FIXED=1"],"Mounts":[{"Name":"state","Source":"/old"}]}}`)
	for have, want := range map[string]string{`{}`: "[KEY=k state.source=/new]", `{"Env":["DEBUG=1"]}`: "[DEBUG=0 KEY=k state.source=/new]"} {
		if got := fmt.Sprint(assignments(p, decode[plugin.Settings](t, have))); got != want {
			t.Errorf("with %s: got %s, want %s", have, got, want)
		}
	}
}

func TestDockersSettingsAreCopiedUnlessTheyNameItsOwnFiles(t *testing.T) {
	file := base64.StdEncoding.EncodeToString([]byte(`{"mtu":1400,"bip":"10.1.0.1/24","data-root":"/d","log-driver":"x"}`))
	for driver, want := range map[string]string{"local": "map[labels:[a=b] log-driver:x mtu:1400] [bip]", "loki": "map[labels:[a=b] mtu:1400] [bip log-driver]"} {
		n := &node{host: &host{facts: map[string][]string{"settings": {file}}}, Plugins: []plugin.Plugin{{Name: "loki:latest"}}}
		n.info = system.Info{LoggingDriver: driver, Labels: []string{"a=b"}}
		if got := fmt.Sprint(n.settings()); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestHostsThatSkepCannotTakeOverStopTheMove(t *testing.T) {
	networkPlugin := plugin.Plugin{Enabled: true}
	networkPlugin.Config.Interface.Types = []plugin.CapabilityID{{Capability: "networkdriver"}}
	for want, change := range map[string]func(*node){
		"":                      func(*node) {},
		"runs with userns":      func(n *node) { n.info.SecurityOptions = []string{"name=seccomp", "name=userns"} },
		"runs with rootless":    func(n *node) { n.info.SecurityOptions = []string{"name=rootless"} },
		"as docker.service":     func(n *node) { n.facts = nil },
		"skep is in use":        func(n *node) { n.skepInUse = "skep is in use" },
		"Cluster volumes":       func(n *node) { n.hasClusterVolumes = true },
		"would not guard skep":  func(n *node) { n.info.Plugins.Authorization = []string{"opa"} },
		"not for volumes, logs": func(n *node) { n.Plugins = []plugin.Plugin{networkPlugin} },
	} {
		n := &node{host: &host{facts: map[string][]string{"unit": {""}}}}
		change(n)
		if r := review(&inventory{Nodes: []*node{n}}); !says(r.blocks, want) || (r.check(true) == nil) != (want == "") {
			t.Errorf("want %q in %q", want, r.blocks)
		}
	}
}
