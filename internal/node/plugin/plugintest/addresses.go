package plugintest

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
)

// Addresses is an IPAM plugin. It is strict: it never allocates an address twice, and rejects the release of
// anything that is not allocated.
type Addresses struct {
	Socket string

	mu          sync.Mutex
	free        []netip.Prefix    // to choose from, in order
	pools       map[string]int    // number of allocations of each pool
	given       map[string]string // allocated addresses, each with the MAC address of its request
	badReleases []string          // rejected releases
	hung        chan struct{}     // requests block until it is closed; nil if they do not block
	wait        int               // number of blocked requests
	needs       map[string]bool
	spaces      []string // address spaces of the pool requests
	opts        map[string]string
}

// NewIPAM starts an Addresses plugin with its socket in dir and the subnets to choose from. It stops
// when the test ends.
func NewIPAM(t testing.TB, dir, name string, free ...string) *Addresses {
	t.Helper()
	a := &Addresses{Socket: filepath.Join(dir, name+".sock"), needs: map[string]bool{}}
	for _, p := range free {
		a.free = append(a.free, netip.MustParsePrefix(p))
	}
	a.Forget()
	serve(t, a.Socket, a)
	t.Cleanup(func() { a.Hang(false) })
	return a
}

// Forget drops all allocations.
func (a *Addresses) Forget() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.pools, a.given = map[string]int{}, map[string]string{}
}

// Need makes the plugin advertise a requirement, such as RequiresMACAddress.
func (a *Addresses) Need(what string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.needs[what] = true
}

// Hang blocks or unblocks all requests.
func (a *Addresses) Hang(on bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.hung != nil {
		close(a.hung)
	}
	if a.hung = nil; on {
		a.hung = make(chan struct{})
	}
}

// Waiting returns the number of blocked requests.
func (a *Addresses) Waiting() int {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.wait
}

// Given returns the allocated subnets and addresses, sorted.
func (a *Addresses) Given() (all []string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for p := range a.pools {
		all = append(all, p)
	}
	for addr := range a.given {
		all = append(all, addr)
	}
	slices.Sort(all)
	return all
}

// For returns the MAC address that an address was requested with.
func (a *Addresses) For(addr string) string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.given[addr]
}

// Asked returns the address spaces of all pool requests, and the options of the last one.
func (a *Addresses) Asked() (spaces []string, options map[string]string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.spaces, a.opts
}

// Wrong returns the subnets and addresses that were released without being allocated.
func (a *Addresses) Wrong() []string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.badReleases
}

func (a *Addresses) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var req struct {
		AddressSpace, Pool, SubPool, PoolID, Address string
		Options                                      map[string]string
		V6                                           bool
	}
	_ = json.NewDecoder(r.Body).Decode(&req) // some have no body
	_, _ = io.Copy(io.Discard, r.Body)       // otherwise the server misses a disconnect
	a.mu.Lock()
	defer a.mu.Unlock()
	if hung := a.hung; hung != nil {
		a.wait++
		a.mu.Unlock()
		select {
		case <-hung:
		case <-r.Context().Done():
		}
		a.mu.Lock()
		if a.wait--; r.Context().Err() != nil {
			return
		}
	}
	var answer any = struct{}{}
	var err error
	switch method := strings.TrimPrefix(r.URL.Path, "/"); method {
	case "Plugin.Activate":
		answer = map[string]any{"Implements": []string{"IpamDriver"}}
	case "IpamDriver.GetCapabilities":
		answer = a.needs
	case "IpamDriver.GetDefaultAddressSpaces":
		answer = map[string]string{"LocalDefaultAddressSpace": "here", "GlobalDefaultAddressSpace": "everywhere"}
	case "IpamDriver.RequestPool":
		a.spaces, a.opts = append(a.spaces, req.AddressSpace), req.Options
		if req.Pool, err = a.pool(req.Pool, req.V6); err == nil {
			a.pools[req.Pool]++
			answer = map[string]any{"PoolID": "id-" + req.Pool, "Pool": req.Pool}
		}
	case "IpamDriver.RequestAddress":
		var got string
		if got, err = a.address(strings.TrimPrefix(req.PoolID, "id-"), req.Address); err == nil {
			a.given[strings.Split(got, "/")[0]] = req.Options["com.docker.network.endpoint.macaddress"]
			answer = map[string]any{"Address": got}
		}
	case "IpamDriver.ReleaseAddress":
		_, allocated := a.given[req.Address]
		err = a.checkRelease(req.Address, allocated)
		delete(a.given, req.Address)
	case "IpamDriver.ReleasePool":
		pool := strings.TrimPrefix(req.PoolID, "id-")
		err = a.checkRelease(pool, a.pools[pool] > 0)
		if a.pools[pool]--; a.pools[pool] <= 0 {
			delete(a.pools, pool)
		}
	default:
		http.NotFound(w, r)
		return
	}
	if err != nil {
		answer = map[string]string{"Error": err.Error()}
	}
	_ = json.NewEncoder(w).Encode(answer)
}

func (a *Addresses) checkRelease(what string, allocated bool) error {
	if !allocated {
		a.badReleases = append(a.badReleases, what)
		return fmt.Errorf("nobody has %s", what)
	}
	return nil
}

func (a *Addresses) pool(wanted string, ipv6 bool) (string, error) {
	if wanted != "" {
		return wanted, nil
	}
	for _, p := range a.free {
		if p.Addr().Is6() == ipv6 && a.pools[p.String()] == 0 {
			return p.String(), nil
		}
	}
	return "", errors.New("no subnet is left")
}

func (a *Addresses) address(pool, wanted string) (string, error) {
	in, err := netip.ParsePrefix(pool)
	if err != nil || a.pools[pool] == 0 {
		return "", fmt.Errorf("there is no pool %s", pool)
	}
	has := func(addr string) bool { _, allocated := a.given[addr]; return allocated }
	if wanted != "" {
		if has(wanted) {
			return "", fmt.Errorf("%s is in use", wanted)
		}
		return fmt.Sprintf("%s/%d", wanted, in.Bits()), nil
	}
	// Count down, so that these addresses differ from those that the daemon would choose.
	n := 200
	for has(nthAddress(in, n)) {
		n--
	}
	return fmt.Sprintf("%s/%d", nthAddress(in, n), in.Bits()), nil
}

// nthAddress returns the nth address of a subnet.
func nthAddress(in netip.Prefix, n int) string {
	b := in.Addr().AsSlice()
	b[len(b)-1] += byte(n)
	a, _ := netip.AddrFromSlice(b)
	return a.String()
}
