package localca

import (
	"bytes"
	"crypto/tls"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/gatewayapi/certstatus"
	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// maxIssued limits the certificates of one pass.
const maxIssued = 200

// planner remembers what it has parsed, because each write of a gateway causes a pass. Its zero value is ready.
type planner struct {
	secrets cache[cluster.Secret, []string]
	periods cache[cluster.GatewayFile, period]
	root    *cluster.GatewayFile // against which periods were checked
}

// plan returns the next writes: first the root, then the certificates that are missing or due. With an error it
// also returns the writes that are possible.
func (p *planner) plan(v store.View, now time.Time) (todo reconcile.Todo, err error) {
	if v.Gateway() == nil {
		*p = planner{}
		return nil, nil
	}
	names := p.names(v)
	if len(names) == 0 {
		return nil, nil
	}
	file := store.GatewayFiles.Get(v, certstatus.RootPrivateKey)
	if file == nil {
		data, err := newRoot(now)
		if err == nil {
			todo.Add(put(v, certstatus.RootPrivateKey, data))
		}
		return todo, err
	}
	root, err := tls.X509KeyPair(file.Data, file.Data)
	if err != nil { // it is not replaced unasked, because clients trust it
		return nil, fmt.Errorf("its root is damaged; `skep gateway rotate --local-ca` replaces it: %w", err)
	}
	public := certificatePEM(root.Leaf.Raw)
	if f := store.GatewayFiles.Get(v, certstatus.RootKey); f == nil || !bytes.Equal(f.Data, public) {
		todo.Add(put(v, certstatus.RootKey, public))
	}
	if file != p.root {
		p.root, p.periods = file, cache[cluster.GatewayFile, period]{}
	}
	leaves, err := issue(v, &root, p.due(v, &root, names, now), now)
	return append(todo, leaves...), err
}

// names returns the sorted host names that routes ask the local CA for, without those that a secret covers.
func (p *planner) names(v store.View) (names []string) {
	p.secrets.turn()
	for _, s := range v.Routes() {
		names = append(names, s.Local...)
	}
	if len(names) == 0 {
		return nil
	}
	covered := map[string]bool{}
	for _, s := range store.Secrets.List(v) {
		for _, name := range p.secrets.get(s, secretNames) {
			covered[strings.ToLower(name)] = true
		}
	}
	slices.Sort(names)
	return slices.DeleteFunc(slices.Compact(names), func(name string) bool {
		_, parent, hasParent := strings.Cut(name, ".")
		return covered[name] || hasParent && covered["*."+parent]
	})
}

// secretNames returns the host names and wildcards for which the gateway serves a secret.
func secretNames(s *cluster.Secret) []string {
	if !s.GatewayCertificate() {
		return nil
	}
	pair, err := tls.X509KeyPair(s.Spec.Data, s.Spec.Data)
	if err != nil {
		return nil
	}
	return pair.Leaf.DNSNames
}

// due returns the names whose certificate must be replaced, and then those that have none. In this order a full
// storage does not hold up renewals.
func (p *planner) due(v store.View, root *tls.Certificate, names []string, now time.Time) []string {
	p.periods.turn()
	var renew, missing []string
	for _, name := range names {
		check := func(f *cluster.GatewayFile) period { return periodOf(f.Data, root.Leaf, name) }
		if f := store.GatewayFiles.Get(v, fileOf(name)); f == nil {
			missing = append(missing, name)
		} else if !p.periods.get(f, check).contains(now) {
			renew = append(renew, name)
		}
	}
	return append(renew, missing...)
}

// issue returns the writes of new certificates for the first names.
func issue(v store.View, root *tls.Certificate, names []string, now time.Time) (todo reconcile.Todo, err error) {
	if len(names) == 0 {
		return nil, nil
	}
	files, size := store.GatewayFiles.List(v), 0
	for _, f := range files {
		size += len(f.Data)
	}
	count := len(files)
	for _, name := range names[:min(len(names), maxIssued)] {
		data, err := newLeaf(root, name, now)
		if err != nil {
			return todo, fmt.Errorf("host %q: %w", name, err)
		}
		// Without this check, a root that can sign nothing valid would cause writes without end.
		if !periodOf(data, root.Leaf, name).contains(now) {
			return todo, fmt.Errorf("host %q: the root does not verify the new certificate", name)
		}
		change := put(v, fileOf(name), data)
		if change.Op == store.OpCreate {
			if count, size = count+1, size+len(data); count > feed.MaxFiles || size > feed.MaxBytes {
				return todo, feed.ErrFull
			}
		}
		todo.Add(change)
	}
	return todo, nil
}

func fileOf(name string) string { return certstatus.CertificateKey(certstatus.SourceLocal, name) }

// put returns the change that creates or overwrites a file.
func put(v store.View, key string, data []byte) store.Change {
	if old := store.GatewayFiles.Get(v, key); old != nil {
		return store.GatewayFiles.Update(&cluster.GatewayFile{ID: key, Meta: old.Meta, Data: data})
	}
	return store.GatewayFiles.Create(&cluster.GatewayFile{ID: key, Data: data})
}

// cache holds values that are computed from objects of the store, which never change in place.
type cache[T, V any] struct{ last, current map[*T]V }

// turn begins a pass, and drops the values that the last one did not use.
func (c *cache[T, V]) turn() { c.last, c.current = c.current, make(map[*T]V, len(c.current)) }

func (c *cache[T, V]) get(object *T, compute func(*T) V) V {
	value, found := c.last[object]
	if !found {
		value = compute(object)
	}
	c.current[object] = value
	return value
}
