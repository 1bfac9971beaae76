//go:build root

package gateway

import (
	"bufio"
	"cmp"
	"compress/gzip"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/test/hosts/fixtures/conda"
	"github.com/skep-dev/skep/test/hosts/fixtures/testca"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestGatewayAnswersAsTraefik runs Traefik with its Swarm provider beside the gateway, and sends the same requests
// through both. They may differ only as traefikDifferences says.
func TestGatewayAnswersAsTraefik(t *testing.T) {
	fleet.OnlyInLongRun(t)
	fleet.Parallel(t)
	const m, dir = "manager1", "testdata/beside-traefik/"
	conda.Program(t, "traefik")
	f, echo := fleet.New(t, m), t.TempDir()
	build := exec.Command("go", "build", "-ldflags=-s", "-o", filepath.Join(echo, "echo"), "../programs/echo")
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("echo: %v\n%s", err, out)
	}
	f.Env = append(f.Env, "ECHO="+echo, "TRAEFIK_FLAGS=", "TRAEFIK_MOUNT="+conda.LoadWithoutProgram(f, "traefik", m))
	f.Load("busybox", m)
	f.Swarm([]string{m}, nil)
	f.Do(m, "network create -d overlay edge")
	f.Do(m, "gateway enable --https explicit --serve-label traefik.constraint-label=public "+testca.Start(f, m, 0).Flags)
	update := "service update -d"
	for _, label := range fileMiddlewares {
		update += " --label-add traefik.http.middlewares." + label
	}
	f.Do(m, update+" skep-gateway")
	deploy := func(stack string) { f.Do(m, "stack deploy -d --resolve-image never -c "+dir+stack+".yml "+stack) }
	for _, stack := range []string{"routers", "middlewares", "unserved"} {
		deploy(stack)
	}
	f.Eventually("all tasks run", func() string {
		var services []swarm.Service
		err := f.Call(m, "GET", "/services?status=true", nil, &services)
		for _, s := range services {
			if s.ServiceStatus.RunningTasks == 0 && s.ServiceStatus.DesiredTasks > 0 {
				return s.Spec.Name + " has no running task"
			}
		}
		return fleet.ErrorText(err)
	})
	deploy("proxy") // last, so that Traefik's first configuration is complete

	c := &comparison{addr: f.IP(m), seen: map[int]bool{}}
	c.run(f, "direct", directProbes)

	self := f.OwnAddr(m)
	flags := "--entrypoints.web.http.redirections.entrypoint.to=web-secure --entrypoints.web-secure.http.tls=true " +
		"--entrypoints.web-secure.http.middlewares=stamp@file"
	for _, name := range []string{"web", "web-secure"} {
		flags += fmt.Sprintf(" --entrypoints.%s.forwardedheaders.trustedips=%s --entrypoints.%[1]s.proxyprotocol.trustedips=%[2]s", name, self)
	}
	f.Env = append(f.Env, "TRAEFIK_FLAGS="+flags)
	deploy("proxy")
	f.Do(m, "gateway update --https always --default-tls local --https-middlewares stamp@file --trusted-proxies "+self)
	c.run(f, "balanced", balancedProbes)

	for i, d := range traefikDifferences {
		if !c.seen[i] {
			t.Errorf("this difference does not occur: %+v", d)
		}
	}
}

// fileMiddlewares are those of dynamic.yml, as labels of the gateway.
var fileMiddlewares = []string{
	"hardened.chain.middlewares=headers,staff",
	"headers.headers.framedeny=true", "headers.headers.contenttypenosniff=true", "headers.headers.referrerpolicy=same-origin",
	"headers.headers.stsseconds=3600", "headers.headers.stsincludesubdomains=true", "headers.headers.customresponseheaders.X-Powered-By=",
	"headers.headers.customrequestheaders.X-Site=ours", "headers.headers.customrequestheaders.X-Debug=",
	"staff.basicauth.users=ann:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g=", "staff.basicauth.realm=staff",
	"staff.basicauth.removeheader=true", "staff.basicauth.headerfield=X-User",
	"stamp.headers.customresponseheaders.X-Entry-Point=secure",
}

// probe is a request "METHOD URL", which may be followed by "|"-separated headers. The headers Proxy and Sni are not
// sent: they are the source in a header of the PROXY protocol, and the name in the handshake.
type probe struct {
	status  int // of Traefik, so that two proxies that serve nothing do not agree
	request string
}

// observation has the aspects of an exchange: "status", "hints", "task", "method", "path", "host", "> Name" for a header
// that the task got, and "< Name" for one that the client got.
type observation map[string]string

// comparison sends probes to both proxies of a machine.
type comparison struct {
	addr string
	seen map[int]bool // indexes of traefikDifferences
}

// run waits until Traefik answers the first probe, and then compares all.
func (c *comparison) run(f *fleet.Fleet, setup string, probes []probe) {
	for i, p := range probes {
		name := setup + " " + p.request
		var theirs, ours observation
		f.Eventually(name, func() string {
			var err error
			if theirs, err = c.observe(p, "8080", "8443"); err != nil || i == 0 && theirs["status"] != strconv.Itoa(p.status) {
				return fmt.Sprintf("Traefik is not ready: %v, %v", theirs, err)
			}
			if ours, err = c.observe(p, "80", "443"); err == nil {
				return ""
			}
			if ours = (observation{"status": err.Error()}); !c.listed(name, "status", err.Error()) {
				return "the gateway: " + err.Error() // for example, before the certificate is issued
			}
			return ""
		})
		if theirs["status"] != strconv.Itoa(p.status) {
			f.T.Errorf("%s: Traefik answers %v, want status %d", name, theirs, p.status)
		}
		aspects := []string{"status"}
		if theirs["status"] == ours["status"] {
			aspects = slices.Compact(slices.Sorted(slices.Values(slices.AppendSeq(slices.Collect(maps.Keys(theirs)), maps.Keys(ours)))))
		}
		for _, aspect := range aspects {
			if theirs[aspect] != ours[aspect] && !c.listed(name, aspect, ours[aspect]) {
				f.T.Errorf("%s: %s is %q, and with Traefik %q", name, aspect, ours[aspect], theirs[aspect])
			}
		}
	}
}

// listed reports whether a difference is one of traefikDifferences, and records that it has occurred.
func (c *comparison) listed(request, aspect, value string) bool {
	i := slices.IndexFunc(traefikDifferences, func(d difference) bool {
		return strings.Contains(request, d.request) && d.aspect == aspect && regexp.MustCompile("^(?:"+d.gateway+")$").MatchString(value)
	})
	c.seen[i] = true
	return i >= 0
}

// observe sends a probe four times, so that it reaches all tasks. It returns the last exchange, with all of them as "task".
func (c *comparison) observe(p probe, plainPort, securePort string) (o observation, err error) {
	tasks := map[string]bool{}
	for range 4 {
		if o, err = c.exchange(p, plainPort, securePort); err != nil || o["task"] == "" {
			return o, err
		}
		tasks[o["task"]] = true
	}
	o["task"] = strings.Join(slices.Sorted(maps.Keys(tasks)), " ")
	return o, nil
}

// exchange writes the request itself, because net/http would change its path and add headers.
func (c *comparison) exchange(p probe, port, securePort string) (observation, error) {
	lines := strings.Split(p.request, " | ")
	method, url, _ := strings.Cut(lines[0], " ")
	scheme, rest, _ := strings.Cut(url, "://")
	host, path, _ := strings.Cut(rest, "/")
	request, preface, sni := fmt.Sprintf("%s /%s HTTP/1.1\r\nHost: %s\r\n", method, path, host), "", host
	for _, line := range lines[1:] {
		switch name, value, _ := strings.Cut(line, ":"); name {
		case "Proxy":
			preface = fmt.Sprintf("PROXY TCP4%s %s 50000 443\r\n", value, c.addr)
		case "Sni":
			sni = strings.TrimSpace(value)
		default:
			request += line + "\r\n"
		}
	}
	if scheme == "https" {
		port = securePort
	}
	conn, err := net.DialTimeout("tcp", net.JoinHostPort(c.addr, port), fleet.Patience)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(fleet.Patience))
	_, _ = io.WriteString(conn, preface) // the next write fails too
	if scheme == "https" {
		conn = tls.Client(conn, &tls.Config{ServerName: sni, InsecureSkipVerify: true})
	}
	end := "\r\n"
	if method == http.MethodPost {
		end = "Content-Length: 6\r\n\r\nitem=1"
	}
	if _, err := io.WriteString(conn, request+end); err != nil {
		return nil, err
	}
	return readObservation(bufio.NewReader(conn))
}

func readObservation(r *bufio.Reader) (observation, error) {
	o := observation{}
	resp, err := http.ReadResponse(r, nil)
	for ; err == nil && resp.StatusCode < http.StatusOK; resp, err = http.ReadResponse(r, nil) {
		o["hints"] += resp.Header.Get("Link")
	}
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	body := io.Reader(resp.Body)
	if resp.Header.Get("Content-Encoding") == "gzip" {
		if body, err = gzip.NewReader(body); err != nil {
			return nil, err
		}
	}
	var echo struct {
		Task, Port, Method, Path, Host string
		Header                         http.Header
	}
	unread := []string{"Date", "Content-Length"}
	if json.NewDecoder(body).Decode(&echo) == nil {
		maps.Copy(o, observation{"task": echo.Task + ":" + echo.Port, "method": echo.Method, "path": echo.Path, "host": echo.Host})
	} else { // each proxy has its own pages
		unread = append(unread, "Content-Type", "X-Content-Type-Options")
	}
	o["status"] = strconv.Itoa(resp.StatusCode)
	for name, values := range echo.Header {
		o["> "+name] = cmp.Or(strings.Join(values, ", "), "(empty)")
	}
	for name, values := range resp.Header {
		if !slices.Contains(unread, name) {
			o["< "+name] = cmp.Or(strings.Join(values, ", "), "(empty)")
		}
	}
	return o, nil
}
