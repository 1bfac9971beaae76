package dispatch_test

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"github.com/fxamacker/cbor/v2"
	"github.com/moby/moby/api/types/network"
	api "github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/pki"
	"github.com/skep-dev/skep/internal/swarm/clusterport"
	"github.com/skep-dev/skep/internal/swarm/dispatch"
	"github.com/skep-dev/skep/internal/swarm/membership"
)

// patience only ends a hang: no test asserts a time.
const patience = 3 * time.Minute

// idle is the agent of a node without tasks.
type idle struct{}

func (idle) Assign(context.Context, bool, []nodeapi.Item) error { return nil }
func (idle) Statuses() map[string]cluster.Status                { return nil }
func (idle) Changed() <-chan struct{}                           { return nil }
func (idle) Leave(context.Context) error                        { return nil }
func (idle) Connected(bool)                                     {}
func (idle) Run(ctx context.Context) error {
	<-ctx.Done()
	return nil
}

// host is a machine on a loopback address of its own.
type host struct {
	*membership.Node
	addr string
	stop func()
}

func from(ip string) clusterport.Dialer {
	return func(ctx context.Context, addr string) (net.Conn, error) {
		d := net.Dialer{Timeout: 10 * time.Second, LocalAddr: &net.TCPAddr{IP: net.ParseIP(ip)}}
		return d.DialContext(ctx, "tcp", addr)
	}
}

func newHost(t *testing.T, n int) *host {
	ip := fmt.Sprint("127.61.0.", n)
	h := &host{addr: ip + ":2377", Node: membership.New(membership.Config{
		Dir: filepath.Join(t.TempDir(), "swarm"), NewAgent: func(string) membership.Agent { return idle{} },
		Describe: func() api.NodeDescription { return api.NodeDescription{Hostname: fmt.Sprint("host", n)} },
		Dial:     from(ip), Log: slog.New(slog.DiscardHandler),
	})}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- h.Run(ctx) }()
	h.stop = sync.OnceFunc(func() {
		cancel()
		if err := <-done; err != nil {
			t.Errorf("host %d: %v", n, err)
		}
	})
	t.Cleanup(h.stop)
	return h
}

func eventually(t *testing.T, what string, ok func() error) {
	t.Helper()
	var last error
	for end := time.Now().Add(patience); time.Now().Before(end); <-time.After(20 * time.Millisecond) {
		if last = ok(); last == nil {
			return
		}
	}
	t.Fatalf("never: %s; last: %v", what, last)
}

// attack runs hostile clients against a swarm of three managers and two workers.
type attack struct {
	t      *testing.T
	hosts  [5]*host
	tokens api.JoinTokens
	ids    [3]*pki.Identity // of a stranger (none), a worker and a manager
}

// begin creates the swarm and adds the intruders that have a token.
func begin(t *testing.T) *attack {
	a := &attack{t: t}
	for i := range a.hosts {
		a.hosts[i] = newHost(t, i+1)
	}
	first := a.hosts[0]
	ip, _, _ := net.SplitHostPort(first.addr)
	if _, err := first.Init(t.Context(), api.InitRequest{ListenAddr: first.addr, AdvertiseAddr: ip,
		Spec: api.Spec{Dispatcher: api.DispatcherConfig{HeartbeatPeriod: time.Second}}}); err != nil {
		t.Fatal(err)
	}
	c, err := first.Control()
	if err != nil {
		t.Fatal(err)
	}
	sw, err := c.Swarm.Get(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	a.tokens = sw.JoinTokens
	for i, h := range a.hosts[1:] {
		token := a.tokens.Manager
		if i >= 2 {
			token = a.tokens.Worker
		}
		if err := h.Join(t.Context(), api.JoinRequest{ListenAddr: h.addr, RemoteAddrs: []string{first.addr}, JoinToken: token}); err != nil {
			t.Fatal(err)
		}
	}
	for i, token := range []string{a.tokens.Worker, a.tokens.Manager} {
		var got *dispatch.Issued
		eventually(t, "an intruder with a token is admitted", func() (err error) {
			got, err = dispatch.JoinSwarm(t.Context(), from("127.61.0.66"), first.addr, dispatch.IssueRequest{Token: token, Availability: api.NodeAvailabilityDrain})
			return err
		})
		if a.ids[i+1], err = pki.NewIdentity("", got.Root, got.Cert, got.Key); err != nil {
			t.Fatal(err)
		}
	}
	return a
}

// stretch fills the k-th field with a variable length and returns its name. It returns
// an empty string if there are fewer fields.
func stretch(v reflect.Value, name string, k *int, length, count int) string {
	here := func(suffix string, set func()) string {
		if *k--; *k >= 0 {
			return ""
		}
		set()
		return name + suffix
	}
	switch v.Kind() {
	case reflect.Pointer:
		if v.IsNil() {
			v.Set(reflect.New(v.Type().Elem()))
		}
		return stretch(v.Elem(), name, k, length, count)
	case reflect.String:
		return here("", func() { v.SetString(strings.Repeat("\x01", length)) })
	case reflect.Slice:
		if v.Type().Elem().Kind() == reflect.Uint8 {
			return here("", func() {
				b := make([]byte, length)
				if v.Type() == reflect.TypeFor[cbor.RawMessage]() {
					b[0] = 0x5a // so many bytes
					binary.BigEndian.PutUint32(b[1:], uint32(length-5))
				}
				v.SetBytes(b)
			})
		}
		if at := here("[]", func() { v.Set(reflect.MakeSlice(v.Type(), count, count)) }); at != "" {
			return at
		}
		one := reflect.New(v.Type().Elem()).Elem()
		at := stretch(one, name+"[0]", k, length, count)
		if at != "" {
			v.Set(reflect.Append(reflect.MakeSlice(v.Type(), 0, 1), one))
		}
		return at
	case reflect.Map:
		if v.Type() != reflect.TypeFor[map[string]string]() {
			return ""
		}
		if at := here("[key]", func() { v.Set(reflect.ValueOf(map[string]string{strings.Repeat("\x01", length): ""})) }); at != "" {
			return at
		}
		return here("[value]", func() { v.Set(reflect.ValueOf(map[string]string{"": strings.Repeat("\x01", length)})) })
	case reflect.Struct:
		for i := range v.NumField() {
			if f := v.Type().Field(i); f.IsExported() {
				if at := stretch(v.Field(i), name+"."+f.Name, k, length, count); at != "" {
					return at
				}
			}
		}
	}
	return ""
}

// say makes a call with one of the identities, on the leader if necessary. If the connection is
// lost under load, calls that must be answered are repeated.
func (a *attack) say(caller int, row dispatch.Row, m any, must bool) error {
	ctx, cancel := context.WithTimeout(a.t.Context(), patience)
	defer cancel()
	for addr := a.hosts[caller].addr; ; {
		in, err := dispatch.Intrude(from("127.61.0.66"), addr, a.ids[caller])
		if err != nil {
			return err
		}
		err = in.Say(ctx, row.Name, row.Stream, m)
		in.Close()
		var at dispatch.Elsewhere
		refused := errdefs.IsInvalidArgument(err) || errdefs.IsResourceExhausted(err) || errdefs.IsPermissionDenied(err)
		if !errors.As(err, &at) && (!must || err == nil || refused || ctx.Err() != nil) {
			return err
		}
		if at != "" {
			addr = string(at)
		}
	}
}

// sayAll makes every call in the table, with each field at its limit and one byte above. It checks
// that calls above the limits or without access are refused.
func (a *attack) sayAll(caller int) {
	for _, row := range dispatch.Rows() {
		if row.New == nil {
			a.t.Errorf("the hostile client has no message for %s", row.Name)
			continue
		}
		for k, field := 0, " "; field != ""; k++ {
			for more := range 2 {
				left, m := k, row.New()
				if field = stretch(reflect.ValueOf(m), row.Name, &left, row.Field+more, row.Count+more); field == "" {
					break
				}
				err := a.say(caller, row, m, more == 1 || row.Who > caller)
				switch {
				case row.Who > caller && !errdefs.IsPermissionDenied(err):
					a.t.Errorf("%s as %d: %v", field, caller, err)
				case row.Who <= caller && more == 1 && !errdefs.IsInvalidArgument(err) && !errdefs.IsResourceExhausted(err):
					a.t.Errorf("%s, one too long, as %d: %v", field, caller, err)
				}
			}
		}
	}
}

// silence opens connections without sending anything, until ctx ends.
func (a *attack) silence(ctx context.Context, addr string) {
	var open []net.Conn
	for dial := from("127.61.0.67"); ctx.Err() == nil; <-time.After(2 * time.Millisecond) {
		if c, err := dial(ctx, addr); err == nil {
			open = append(open, c)
		}
		if len(open) > 700 {
			open[0].Close()
			open = open[1:]
		}
	}
	for _, c := range open {
		c.Close()
	}
}

// attachments keeps requesting attachments with as many long names as a worker may send.
func (a *attack) attachments(ctx context.Context, addr, network string) {
	in, err := dispatch.Intrude(from("127.61.0.66"), addr, a.ids[1])
	if err != nil {
		a.t.Error(err)
		return
	}
	defer in.Close()
	names := slices.Repeat([]string{strings.Repeat("\x01", 250)}, 28)
	var all sync.WaitGroup
	for range 32 {
		all.Go(func() {
			for ctx.Err() == nil {
				_ = in.Say(ctx, "Attach", false, &dispatch.AttachRequest{Network: network, ContainerID: "c", Names: names})
			}
		})
	}
	all.Wait()
}

// TestHostileClients: unknown hosts, a worker and a manager send as much as they can. The leader
// still detects a lost node and answers writes, and the managers stay within a memory limit.
func TestHostileClients(t *testing.T) {
	a := begin(t)
	first := a.hosts[0]
	c, err := first.Control()
	if err != nil {
		t.Fatal(err)
	}
	eventually(t, "a network", func() error {
		_, err := c.Networks.Create(t.Context(), network.CreateRequest{Name: "open", Driver: "overlay", Attachable: true})
		if errdefs.IsAlreadyExists(err) || errdefs.IsConflict(err) {
			return nil
		}
		return err
	})
	ctx, cancel := context.WithCancel(t.Context())
	var going, saying sync.WaitGroup
	defer going.Wait()
	defer cancel()
	for _, h := range a.hosts[:3] {
		going.Go(func() { a.silence(ctx, h.addr) })
		going.Go(func() { a.attachments(ctx, h.addr, "open") })
	}
	for caller := range a.ids {
		saying.Go(func() { a.sayAll(caller) })
	}
	lost := a.hosts[4]
	id := lost.NodeID()
	lost.stop()
	eventually(t, "a lost node is down", func() error {
		n, err := c.Nodes.Get(t.Context(), id)
		if err == nil && n.Status.State != api.NodeStateDown {
			err = errors.New(string(n.Status.State))
		}
		return err
	})
	for i := range 50 {
		eventually(t, "a write", func() error {
			_, err := c.Configs.Create(t.Context(), api.ConfigSpec{Annotations: api.Annotations{Name: fmt.Sprint("c", i)}, Data: []byte("x")})
			if errdefs.IsAlreadyExists(err) || errdefs.IsConflict(err) {
				return nil // its first answer was lost
			}
			return err
		})
	}
	saying.Wait()
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	t.Logf("all together hold %d MB", m.HeapAlloc>>20)
	if m.HeapAlloc > maxMemory {
		t.Errorf("three managers, their nodes and the intruders hold %d MB", m.HeapAlloc>>20)
	}
}

// maxMemory limits the memory of this process.
const maxMemory = 256 << 20
