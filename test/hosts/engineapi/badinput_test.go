//go:build root

package engineapi

import (
	"archive/tar"
	"bytes"
	"crypto/rand"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/test/hosts/fixtures/apiclient"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// snapshot returns the state that the machine's API shows. A refused request must not change it.
func snapshot(a *apiclient.Raw) string {
	a.Fleet.T.Helper()
	var all []string
	for _, path := range []string{"/swarm", "/services", "/tasks", "/networks", "/secrets", "/configs", "/containers/json?all=1", "/volumes", "/images/json?all=1"} {
		code, raw := a.Send("GET", path, nil)
		if code != 200 {
			all = append(all, fmt.Sprint(path, " ", code))
			continue
		}
		var v any
		if err := json.Unmarshal(raw, &v); err != nil {
			a.Fleet.T.Fatal(path, err)
		}
		raw, _ = json.Marshal(withoutStatus(v))
		all = append(all, path+" "+string(raw))
	}
	return strings.Join(all, "\n")
}

// withoutStatus removes the Status fields, which change with time alone.
func withoutStatus(v any) any {
	switch v := v.(type) {
	case map[string]any:
		delete(v, "Status") // a container's uptime, a task's timestamp
		for k := range v {
			v[k] = withoutStatus(v[k])
		}
	case []any:
		for i := range v {
			v[i] = withoutStatus(v[i])
		}
	}
	return v
}

func quote(s string) string { b, _ := json.Marshal(s); return string(b) }

// TestBadInput sends invalid and hostile input to a running swarm. Each input is refused with the
// right status and a message, changes nothing, and crashes no daemon.
func TestBadInput(t *testing.T) {
	fleet.Parallel(t)
	f := fleet.New(t, "m1", "w1", "x1", "o1")
	f.Swarm([]string{"m1"}, []string{"w1"})
	f.Do("o1", "swarm init --advertise-addr eth0")
	f.Do("m1", "network create --driver overlay --attachable ovl")
	f.Do("m1", "service create --name web --no-resolve-image --replicas 2 --publish 8080:80 skep/whoami")
	f.Running("m1", "web", 2)
	f.Do("m1", "run -d --name box skep/whoami")
	pid := daemonPIDs(f)

	t.Run("requests", func(t *testing.T) { badRequests(f.In(t)) })
	t.Run("bent", func(t *testing.T) { unrunnableServices(f.In(t)) })
	t.Run("names", func(t *testing.T) { badNames(f.In(t)) })
	t.Run("archives", func(t *testing.T) { badArchives(f.In(t)) })
	t.Run("join", func(t *testing.T) { badJoins(f.In(t)) })
	t.Run("ports", func(t *testing.T) { badPeers(f.In(t)) })
	t.Run("secrecy", func(t *testing.T) { secrecy(f.In(t)) })

	if now := daemonPIDs(f); now != pid {
		t.Errorf("a daemon has ended: %s, before %s", now, pid)
	}
	f.Running("m1", "web", 2)
}

// daemonPIDs returns the process IDs of the daemons.
func daemonPIDs(f *fleet.Fleet) string {
	var all []string
	for _, m := range []string{"m1", "w1", "x1", "o1"} {
		raw, err := os.ReadFile(filepath.Join(f.Root, m, "machine.json"))
		if err != nil {
			f.T.Fatal(err)
		}
		_, info := apiclient.NewRaw(f, m).Send("GET", "/info", nil)
		var v struct{ ID string }
		if err := json.Unmarshal(info, &v); err != nil || v.ID == "" {
			f.T.Errorf("%s does not answer: %s", m, info)
		}
		log, _ := os.ReadFile(filepath.Join(f.Root, m, "daemon.log"))
		all = append(all, fmt.Sprintf("%s %s panics %d", v.ID, raw, bytes.Count(log, []byte("panic"))))
	}
	return strings.Join(all, "\n")
}

func badRequests(f *fleet.Fleet) {
	a := apiclient.NewRaw(f, "m1")
	before := snapshot(a)
	_, raw := a.Send("GET", "/services/web", nil)
	var web struct {
		ID      string
		Version struct{ Index uint64 }
		Spec    json.RawMessage
	}
	if err := json.Unmarshal(raw, &web); err != nil {
		f.T.Fatal(err)
	}
	spec := func(change string) string {
		return `{"Name":"bad","TaskTemplate":{"ContainerSpec":{"Image":"skep/whoami"}},` + change + `}`
	}
	with := func(container string) string {
		return `{"Name":"bad","TaskTemplate":{"ContainerSpec":{"Image":"skep/whoami",` + container + `}}}`
	}
	update := fmt.Sprintf("/services/web/update?version=%d", web.Version.Index)
	for _, c := range []struct {
		code              int
		words, path, body string
	}{
		{400, "ContainerSpec: image reference must be provided", "/services/create", `{"Name":"bad","TaskTemplate":{"ContainerSpec":{}}}`},
		{400, `"UPPER/../x" is not a valid repository/tag`, "/services/create", `{"Name":"bad","TaskTemplate":{"ContainerSpec":{"Image":"UPPER/../x"}}}`},
		{400, "port '8080' is already in use by service 'web'", "/services/create", spec(`"EndpointSpec":{"Ports":[{"TargetPort":80,"PublishedPort":8080}]}`)},
		{400, "the port 70000:80 is not between 1 and 65535", "/services/create", spec(`"EndpointSpec":{"Ports":[{"TargetPort":80,"PublishedPort":70000}]}`)},
		{400, "invalid JSON", "/services/create", spec(`"EndpointSpec":{"Ports":[{"TargetPort":-80}]}`)},
		{400, "Number of replicas must not be larger than 1000000", "/services/create", spec(`"Mode":{"Replicated":{"Replicas":1000000000000000000}}`)},
		{500, "constraint expected one operator from ==, !=", "/services/create", `{"Name":"bad","TaskTemplate":{"ContainerSpec":{"Image":"a"},"Placement":{"Constraints":["node.role=manager"]}}}`},
		{404, "network nosuch not found", "/services/create", `{"Name":"bad","TaskTemplate":{"ContainerSpec":{"Image":"a"},"Networks":[{"Target":"nosuch"}]}}`},
		{400, "malformed ulimit", "/services/create", with(`"Ulimits":[null]`)},
		{400, "malformed secret reference", "/services/create", with(`"Secrets":[null]`)},
		{400, "malformed config reference", "/services/create", with(`"Configs":[null]`)},
		{400, "holds a control character", "/services/create", with(`"Hostname":"a\nb"`)},
		{400, "may hold a zero byte", "/services/create", with(`"Env":["A=\u0000"]`)},
		{400, "the service's spec is larger than", "/services/create", with(`"Labels":{"a":` + quote(strings.Repeat("x", 2<<20)) + `}`)},
		{400, "request body is larger than", "/services/create", with(`"Labels":{"a":` + quote(strings.Repeat("x", 10<<20)) + `}`)},
		{409, "service web already exists", "/services/create", `{"Name":"web","TaskTemplate":{"ContainerSpec":{"Image":"a"}}}`},
		{400, "malformed ulimit", update, `{"Name":"web","TaskTemplate":{"ContainerSpec":{"Image":"a","Ulimits":[null]}},"Mode":{"Replicated":{"Replicas":2}}}`},
		{400, "the request body is null", update, `null`},
		{500, "update out of sequence", "/services/web/update?version=1", string(web.Spec)},
		{404, "service nosuch not found", "/services/nosuch/update?version=1", string(web.Spec)},
		{400, "the request body is null", "/containers/create", `null`},
		{400, "config cannot be empty", "/containers/create", `{}`},
		{404, "No such image: nosuch:latest", "/containers/create", `{"Image":"nosuch"}`},
		{400, "a ulimit is null", "/containers/create", `{"Image":"skep/whoami","HostConfig":{"Ulimits":[null]}}`},
		{400, "a block device limit is null", "/containers/create", `{"Image":"skep/whoami","HostConfig":{"BlkioDeviceReadBps":[null]}}`},
		{400, "unknown capability", "/containers/create", `{"Image":"skep/whoami","HostConfig":{"CapAdd":["FLY"]}}`},
		{400, "Minimum memory limit allowed is 6MB", "/containers/create", `{"Image":"skep/whoami","HostConfig":{"Memory":-1}}`},
		{400, "invalid JSON", "/containers/create", `{"Image":"skep/whoami","HostConfig":{"PortBindings":{"99999/tcp":[{}]}}}`},
		{400, "No exec command specified", "/containers/box/exec", `{}`},
		{404, "No such container: nosuch", "/containers/nosuch/exec", `{"Cmd":["x"]}`},
		{404, "nosuch", "/exec/nosuch/start", `{}`},
		{404, "No such container: nosuch", "/containers/nosuch/start", ""},
		{400, "Invalid subnet 10.0.0.0/99", "/networks/create", `{"Name":"bad","IPAM":{"Config":[{"Subnet":"10.0.0.0/99"}]}}`},
		{404, "could not find plugin", "/networks/create", `{"Name":"bad","Driver":"nosuch"}`},
		{403, "operation is not permitted on predefined host network", "/networks/create", `{"Name":"host"}`},
		{404, "plugin \"nosuch\" not found", "/volumes/create", `{"Name":"bad","Driver":"nosuch"}`},
		{400, "secret data must be larger than 0 and less than 512000 bytes", "/secrets/create", `{"Name":"bad"}`},
		{400, "secret data must be larger than 0 and less than 512000 bytes", "/secrets/create", `{"Name":"bad","Data":` + quote(strings.Repeat("QUFB", 200_000)) + `}`},
		{400, "invalid name, only 64 [a-zA-Z0-9-_.] characters allowed", "/configs/create", `{"Name":"../bad","Data":"eA=="}`},
		{400, "config data must be larger than 0 and less than", "/configs/create", `{"Name":"bad","Data":""}`},
		{503, "This node is already part of a swarm", "/swarm/init", `{"ListenAddr":"0.0.0.0:2377"}`},
		{400, "the request body is null", "/swarm/update?version=1", `null`},
		{500, "update out of sequence", "/swarm/update?version=99999999", `{"Name":"default"}`},
	} {
		a.Refused(c.code, c.words, "POST", c.path, c.body)
	}
	a.Refused(400, "client version 1.12 is too old", "GET", "/v1.12/containers/json", "")
	a.Refused(400, "client version 9.1 is too new", "GET", "/v9.1/containers/json", "")
	a.Refused(400, "unsupported Content-Type header (text/plain)", "POST", "/services/create", "{}", "Content-Type", "text/plain")
	a.Refused(400, "repository name must not be more than 255 characters", "GET", "/images/"+strings.Repeat("x/", 2000)+"/json", "")
	if after := snapshot(a); after != before {
		f.T.Errorf("what was refused has changed:\n%s\n--- before\n%s", after, before)
	}
}

// unrunnableServices creates services that managers accept but nodes cannot run. The task must
// fail, not the node.
func unrunnableServices(f *fleet.Fleet) {
	a := apiclient.NewRaw(f, "m1")
	for i, c := range []string{
		`"StopSignal":"SIGNONE"`, `"Dir":"../../etc"`, `"User":"../../etc/passwd"`, `"CapabilityAdd":["FLY"]`, `"Sysctls":{"../x":"1"}`,
		`"Mounts":[{"Type":"volume","Source":"../../x","Target":"../y"}]`, `"Mounts":[{"Type":"volume","Source":"v","Target":"/v","VolumeOptions":{"Subpath":"../../../etc"}}]`,
		`"Env":["A={{range 1000000000000}}{{end}}"]`, `"Hostname":"{{printf \"%1000000d\" 1}}"`, `"Hostname":` + quote(strings.Repeat("x", 5000)),
		`"Ulimits":[{"Name":"none","Soft":1,"Hard":1}]`, `"DNSConfig":{"Search":["a\nnameserver 6.6.6.6"]}`, `"Hosts":["1.2.3.4 a\u0000b"]`,
		`"OomScoreAdj":1000000`, `"Privileges":{"Seccomp":{"Mode":"custom","Profile":"eA=="}}`,
	} {
		name := fmt.Sprint("bent", i)
		code, raw := a.Send("POST", "/services/create", strings.NewReader(fmt.Sprintf(
			`{"Name":%q,"TaskTemplate":{"ContainerSpec":{"Image":"skep/whoami",%s},"RestartPolicy":{"Condition":"none"},"Placement":{"Constraints":["node.hostname==w1"]}}}`, name, c)))
		if code != 201 {
			if code != 400 {
				f.T.Errorf("%s: %d %s", c, code, raw)
			}
			continue
		}
		f.Eventually(c, func() string {
			for _, t := range f.Tasks("m1", name) {
				if strings.HasPrefix(t.State, "Rejected") || strings.HasPrefix(t.State, "Failed") {
					if t.Err == "" || strings.Contains(t.Err, "defect") {
						f.T.Errorf("%s: %q", c, t.Err)
					}
					return ""
				}
			}
			return fmt.Sprintf("%+v", f.Tasks("m1", name))
		})
		f.Do("m1", "service rm "+name)
	}
	f.Eventually("their tasks are gone", func() string {
		_, raw := a.Send("GET", "/tasks", nil)
		var ts []any
		if err := json.Unmarshal(raw, &ts); err != nil || len(ts) != 2 {
			return fmt.Sprintf("%d tasks, %v", len(ts), err)
		}
		return ""
	})
}

// badNames tries path traversal out of the data root through object names.
func badNames(f *fleet.Fleet) {
	a := apiclient.NewRaw(f, "m1")
	before := snapshot(a)
	for _, name := range []string{"../../../etc/passwd", "a/../../b", "a\nb", "a\x00b", "-rf", "%2e%2e", strings.Repeat("x", 300), "é", "${x}", "$(id)", "a b"} {
		q := url.QueryEscape(name)
		p := url.PathEscape(name)
		for _, c := range []struct{ method, path, body string }{
			{"POST", "/containers/create?name=" + q, `{"Image":"skep/whoami"}`},
			{"POST", "/containers/box/rename?name=" + q, ""},
			{"POST", "/volumes/create", `{"Name":` + quote(name) + `}`},
			{"POST", "/secrets/create", `{"Name":` + quote(name) + `,"Data":"eA=="}`},
			{"POST", "/configs/create", `{"Name":` + quote(name) + `,"Data":"eA=="}`},
			{"POST", "/services/create", `{"Name":` + quote(name) + `,"TaskTemplate":{"ContainerSpec":{"Image":"a"}}}`},
			{"POST", "/networks/create", `{"Driver":"overlay","Name":` + quote(name) + `}`},
			{"POST", "/images/skep/whoami/tag?repo=" + q + "&tag=" + q, ""},
			{"DELETE", "/volumes/" + p, ""}, {"GET", "/volumes/" + p, ""}, {"DELETE", "/containers/" + p + "?force=1&v=1", ""},
			{"DELETE", "/networks/" + p, ""}, {"DELETE", "/secrets/" + p, ""}, {"DELETE", "/services/" + p, ""}, {"DELETE", "/images/" + p, ""},
			{"GET", "/exec/" + p + "/json", ""}, {"GET", "/containers/" + p + "/logs?stdout=1", ""}, {"GET", "/images/get?names=" + q, ""},
		} {
			var body io.Reader
			if c.body != "" {
				body = strings.NewReader(c.body)
			}
			code, raw := a.Send(c.method, c.path, body)
			if len(name) == 300 && code < 300 && strings.HasPrefix(c.path, "/containers/") {
				// Docker accepts names of any length.
				if strings.Contains(c.path, "rename") {
					f.Do("m1", "rename "+name+" box")
				} else if c.method == "POST" {
					a.Send("DELETE", "/containers/"+p, nil)
				}
				continue
			}
			if code < 300 || code >= 500 && code != 501 {
				f.T.Errorf("%s %s %s: %d %.200s", c.method, c.path, c.body, code, raw)
			}
		}
	}
	if after := snapshot(a); after != before {
		f.T.Errorf("what was refused has changed:\n%s\n--- before\n%s", after, before)
	}
	for _, name := range []string{"../x", "a/b", "..", "", "a b", strings.Repeat("x", 300)} {
		if r := f.Exec(nil, fleet.SkepBin(), "machine", "create", name); r.Exit == 0 {
			f.T.Errorf("a machine was named %q", name)
		}
	}
}

// badArchives loads and imports archives that try to write outside the image.
func badArchives(f *fleet.Fleet) {
	a := apiclient.NewRaw(f, "m1")
	mark := filepath.Join(f.Root, "escaped")
	var evil bytes.Buffer
	tw := tar.NewWriter(&evil)
	up := strings.Repeat("../", 30)
	for _, h := range []tar.Header{
		{Name: up + mark[1:], Typeflag: tar.TypeReg, Size: 1, Mode: 0o666},
		{Name: mark + "-abs", Typeflag: tar.TypeReg, Size: 1, Mode: 0o666},
		{Name: "out", Typeflag: tar.TypeSymlink, Linkname: f.Root},
		{Name: "out/escaped-link", Typeflag: tar.TypeReg, Size: 1, Mode: 0o666},
		{Name: "hard", Typeflag: tar.TypeLink, Linkname: up + "etc/passwd"},
		{Name: "etc", Typeflag: tar.TypeSymlink, Linkname: "/etc"},
	} {
		h.Format = tar.FormatPAX
		if err := tw.WriteHeader(&h); err != nil {
			f.T.Fatal(err)
		}
		if h.Size > 0 {
			tw.Write([]byte("x"))
		}
	}
	tw.Close()
	code, raw := a.Send("POST", "/images/create?fromSrc=-&repo=evil&tag=1", bytes.NewReader(evil.Bytes()), "Content-Type", "application/x-tar")
	if code != 400 || !bytes.Contains(raw, []byte("the archive cannot be unpacked")) {
		f.T.Errorf("import of an archive that escapes: %d %.300s", code, raw)
	}
	junk := make([]byte, 1<<16)
	rand.Read(junk)
	for name, b := range map[string][]byte{
		"junk": junk, "empty": {}, "zeros": make([]byte, 1<<16), "cut": evil.Bytes()[:1500], "escaping": evil.Bytes(),
		"manifest":      tarOf("manifest.json", `[{"Config":"../../../etc/passwd","RepoTags":["x:1"],"Layers":["../../etc/shadow"]}]`),
		"null manifest": tarOf("manifest.json", `[null]`),
		"bad names":     tarOf("manifest.json", `[{"Config":"c.json","RepoTags":["../../x"],"Layers":[]}]`, "c.json", `{}`),
		"index":         tarOf("oci-layout", `{"imageLayoutVersion":"1.0.0"}`, "index.json", `{"manifests":[{"digest":"sha256:../../../etc/passwd","size":-1}]}`),
		"null index":    tarOf("oci-layout", `{"imageLayoutVersion":"1.0.0"}`, "index.json", `null`),
	} {
		code, raw := a.Send("POST", "/images/load", bytes.NewReader(b), "Content-Type", "application/x-tar")
		if code >= 500 || code == 200 && !bytes.Contains(raw, []byte("error")) && name != "null index" {
			f.T.Errorf("load of %s: %d %.300s", name, code, raw)
		}
		f.T.Logf("load of %s: %d %.200s", name, code, raw)
	}
	left, _ := filepath.Glob(mark + "*")
	if len(left) > 0 {
		f.T.Errorf("archives have written outside of their images: %v", left)
	}
	a.Refused(400, "is no address that an image can be fetched from", "POST", "/images/create?fromSrc=file:///etc/passwd", "")
}

func tarOf(pairs ...string) []byte {
	var b bytes.Buffer
	tw := tar.NewWriter(&b)
	for i := 0; i+1 < len(pairs); i += 2 {
		tw.WriteHeader(&tar.Header{Name: pairs[i], Typeflag: tar.TypeReg, Mode: 0o644, Size: int64(len(pairs[i+1]))})
		io.WriteString(tw, pairs[i+1])
	}
	tw.Close()
	return b.Bytes()
}

// badJoins tries joins that must be refused.
func badJoins(f *fleet.Fleet) {
	token := f.Do("m1", "swarm join-token -q worker")
	other := f.Do("o1", "swarm join-token -q worker")
	lead := f.IP("m1") + ":2377"
	in := func() string { return f.Do("x1", "info --format {{.Swarm.LocalNodeState}}{{.Swarm.NodeID}}") }
	nodes := f.Do("m1", "node ls -q")
	wrong := token[:len(token)-3] + "aaa"
	if wrong == token {
		wrong = token[:len(token)-3] + "bbb"
	}
	x := apiclient.NewRaw(f, "x1")
	join := func(token, addr string) string {
		return fmt.Sprintf(`{"ListenAddr":"0.0.0.0:2377","AdvertiseAddr":"eth0","RemoteAddrs":[%q],"JoinToken":%q}`, addr, token)
	}
	for _, c := range []struct {
		code        int
		words, body string
	}{
		{400, "invalid join token", join("foo", lead)},
		{400, "invalid join token", join(token+"\n", lead)},
		{400, "invalid join token", join(strings.Repeat("SWMTKN-", 5_000), lead)},
		{400, "A valid join token is necessary to join this cluster", join("", lead)},
		{400, "A valid join token is necessary to join this cluster", join(wrong, lead)},
		{400, "remote CA does not match fingerprint", join(other, lead)},
		{503, "connection refused", join(token, f.IP("m1")+":1")},
		{503, "connection refused", join(token, f.IP("x1"))},
		{503, "Timeout was reached before node joined", join(token, lead[:strings.LastIndexByte(lead, '.')]+".250:2377")},
		{400, "must be an address or a host's name", join(token, "a:b:c")},
		{400, "must be an address or a host's name", join(token, "10.0.0.1:99999")},
		{400, "at least 1 RemoteAddr is required to join", strings.Replace(join(token, lead), fmt.Sprintf("[%q]", lead), "[]", 1)},
		{400, "advertise address must be", strings.Replace(join(token, lead), `"eth0"`, `"nosuch0"`, 1)},
		{400, "is not an address of this host", strings.Replace(join(token, lead), `"eth0"`, `"6.6.6.6"`, 1)},
		{400, "Availability", strings.Replace(join(token, lead), `{`, `{"Availability":"maybe",`, 1)},
	} {
		x.Refused(c.code, c.words, "POST", "/swarm/join", c.body)
		if s := in(); s != "inactive" {
			f.T.Fatalf("after %s: %s", c.body, s)
		}
	}
	apiclient.NewRaw(f, "w1").Refused(503, "This node is already part of a swarm", "POST", "/swarm/join", join(token, lead))
	if now := f.Do("m1", "node ls -q"); now != nodes {
		f.T.Errorf("nodes were\n%s\nnow\n%s", nodes, now)
	}
	if left, _ := filepath.Glob(filepath.Join(f.Root, "x1", "data", "swarm", "*")); len(left) > 0 {
		f.T.Errorf("left behind: %v", left)
	}
	// A removed node cannot rejoin with its old certificate.
	f.Do("x1", "swarm join --advertise-addr eth0 --token "+token+" "+lead)
	id := f.Do("x1", "info --format {{.Swarm.NodeID}}")
	f.Do("m1", "node rm --force "+id)
	f.Eventually("a removed node is told so", func() string {
		_, raw := x.Send("GET", "/info", nil)
		var v struct {
			Swarm struct{ LocalNodeState, Error string }
		}
		if err := json.Unmarshal(raw, &v); err != nil || v.Swarm.LocalNodeState == "active" && v.Swarm.Error == "" {
			return fmt.Sprintf("%v %+v", err, v)
		}
		f.T.Logf("a removed node says %+v", v)
		return ""
	})
	if r := f.Try("m1", "node inspect "+id); r.Exit == 0 {
		f.T.Error("a removed node is back")
	}
	f.Do("x1", "swarm leave --force")
}

// badPeers sends invalid traffic to the cluster port and the gossip port.
func badPeers(f *fleet.Fleet) {
	ip := f.IP("m1")
	junk := make([]byte, 32<<10)
	rand.Read(junk)
	for range 20 {
		for _, b := range [][]byte{junk, []byte("GET / HTTP/1.1\r\nHost: x\r\n\r\n"), {0x16, 3, 1, 0xff, 0xff}, make([]byte, 4096)} {
			for _, port := range []string{":2377", ":7946"} {
				c, err := net.DialTimeout("tcp", ip+port, 5*time.Second)
				if err != nil {
					f.T.Fatal(err)
				}
				c.Write(b)
				c.Close()
			}
			c, err := net.Dial("udp", ip+":7946")
			if err != nil {
				f.T.Fatal(err)
			}
			for n := 1; n < len(b) && n < 1400; n *= 3 {
				c.Write(b[:n])
			}
			c.Close()
		}
	}
	// Many stalled handshakes must not block the swarm.
	var slow []net.Conn
	for range 300 {
		c, err := net.DialTimeout("tcp", ip+":2377", 5*time.Second)
		if err != nil {
			f.T.Fatal(err)
		}
		c.Write([]byte{0x16})
		slow = append(slow, c)
	}
	f.Do("m1", "service scale -d web=2")
	if now := f.Do("w1", "info --format {{.Swarm.LocalNodeState}}"); now != "active" {
		f.T.Errorf("w1 is %s", now)
	}
	for _, c := range slow {
		c.SetReadDeadline(time.Now().Add(time.Minute))
		if _, err := io.ReadAll(c); err != nil && os.IsTimeout(err) {
			f.T.Error("a handshake without end is waited for")
		}
		c.Close()
	}
	// A TLS client without a certificate does not reach Raft.
	c, err := tls.Dial("tcp", ip+":2377", &tls.Config{InsecureSkipVerify: true, NextProtos: []string{"skep-raft", "raft"}})
	if err == nil {
		c.SetReadDeadline(time.Now().Add(time.Minute))
		if n, err := c.Read(make([]byte, 1)); err == nil || os.IsTimeout(err) {
			f.T.Errorf("Raft without a certificate: %d bytes, %v", n, err)
		}
		c.Close()
	}
}
