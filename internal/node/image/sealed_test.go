package image

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"path"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/containerd/containerd/v2/pkg/namespaces"
	"github.com/containerd/platforms"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/nodeapi"
)

// documentRegistry serves documents by their digests, and all tags as root.
type documentRegistry struct {
	root ocispec.Descriptor
	all  map[string][]byte
}

func (d *documentRegistry) add(mediaType string, v any) ocispec.Descriptor {
	raw, _ := json.Marshal(v)
	d.root = ocispec.Descriptor{MediaType: mediaType, Digest: digest.FromBytes(raw), Size: int64(len(raw))}
	d.all[d.root.Digest.String()] = raw
	return d.root
}

func (d *documentRegistry) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	name := path.Base(r.URL.Path)
	if name == "latest" {
		name = d.root.Digest.String()
	}
	if d.all[name] == nil {
		http.NotFound(w, r)
		return
	}
	w.Header().Set("Content-Type", d.root.MediaType)
	w.Header().Set("Docker-Content-Digest", name)
	w.Write(d.all[name])
}

func serveOnLoopback(t *testing.T, h http.Handler) (host string) {
	s := httptest.NewServer(h)
	t.Cleanup(s.Close)
	return s.Listener.Addr().String()
}

func TestASealedStackReachesOnlyListedPrivateRegistries(t *testing.T) {
	var reached atomic.Bool
	private := serveOnLoopback(t, http.HandlerFunc(func(http.ResponseWriter, *http.Request) { reached.Store(true) }))
	redirects := serveOnLoopback(t, http.RedirectHandler("http://"+private+"/", http.StatusTemporaryRedirect))
	asksForToken := serveOnLoopback(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("WWW-Authenticate", `Bearer realm="http://`+private+`/token"`)
		w.WriteHeader(http.StatusUnauthorized)
	}))
	x := Sealed{New(Config{Certs: t.TempDir()}), nodeapi.ImageRights{Stack: "shop", Registries: []string{redirects, asksForToken}}}
	for _, host := range []string{private, redirects, asksForToken} {
		if _, err := x.Prove(t.Context(), host+"/app", nil); err == nil || !strings.Contains(err.Error(), "skep stack seal shop --registry "+private) {
			t.Errorf("%s: %v", host, err)
		}
	}
	if reached.Load() {
		t.Error("the private address got a request")
	}
}

func TestTheAddressOfANodeIsNotPublic(t *testing.T) {
	b := border{ImageRights: nodeapi.ImageRights{Nodes: []netip.Addr{netip.MustParseAddr("203.0.113.1")}}}
	for addr, want := range map[string]bool{"203.0.113.1": false, "::ffff:203.0.113.1": false, "169.254.0.1": false, "203.0.113.2": true} {
		if got := b.public(netip.MustParseAddr(addr)); got != want {
			t.Errorf("%s is public: %v", addr, got)
		}
	}
}

func TestARegistryMustHaveWhatItsImageRefersTo(t *testing.T) {
	var reached atomic.Bool
	elsewhere := serveOnLoopback(t, http.HandlerFunc(func(http.ResponseWriter, *http.Request) { reached.Store(true) }))
	for _, missing := range []string{"", "manifest", "config"} {
		d, parts := &documentRegistry{all: map[string][]byte{}}, map[string]ocispec.Descriptor{}
		config := d.add(ocispec.MediaTypeImageConfig, ocispec.Image{})
		config.URLs = []string{"http://" + elsewhere + "/config"}
		parts["config"], parts["manifest"] = config, d.add(ocispec.MediaTypeImageManifest, ocispec.Manifest{Config: config})
		index := d.add(ocispec.MediaTypeImageIndex, ocispec.Index{Manifests: []ocispec.Descriptor{parts["manifest"]}})
		delete(d.all, parts[missing].Digest.String())
		host := serveOnLoopback(t, d)
		x := Sealed{New(Config{Certs: t.TempDir()}), nodeapi.ImageRights{Registries: []string{host}}}
		if got, err := x.Prove(t.Context(), host+"/app", nil); (err == nil) != (missing == "") || err == nil && got != index.Digest {
			t.Errorf("without %q: %s, %v", missing, got, err)
		}
	}
	if reached.Load() {
		t.Error("the URL in a descriptor got a request")
	}
}

func TestAStackProvesAnImageOnce(t *testing.T) {
	d := &documentRegistry{all: map[string][]byte{}}
	d.add(ocispec.MediaTypeImageManifest, ocispec.Manifest{Config: d.add(ocispec.MediaTypeImageConfig, ocispec.Image{})})
	var onlyHead atomic.Bool
	host := serveOnLoopback(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if onlyHead.Load() && r.Method != http.MethodHead {
			http.NotFound(w, r)
			return
		}
		d.ServeHTTP(w, r)
	}))
	store := New(Config{Certs: t.TempDir()})
	for i, c := range []struct {
		stack, repository, arch string
		proven                  bool
	}{
		{"shop", "/base", "amd64", true},
		{"shop", "/base", "amd64", true},
		{"shop", "/base", "arm64", false},
		{"shop", "/other", "amd64", false},
		{"blog", "/base", "amd64", false},
		{"blog", "/base", "amd64", false},
	} {
		x := Sealed{store, nodeapi.ImageRights{Stack: c.stack, Registries: []string{host}}}
		_, err := x.prove(t.Context(), host+c.repository, nil, []ocispec.Platform{{OS: "linux", Architecture: c.arch}})
		if (err == nil) != c.proven {
			t.Errorf("%d: %+v: %v", i, c, err)
		}
		onlyHead.Store(true)
	}
}

func TestABaseThatNoRegistryGivesNamesTheOptionThatAllowsIt(t *testing.T) {
	x := Sealed{New(Config{Certs: t.TempDir()}), nodeapi.ImageRights{Stack: "shop"}}
	x.Store.bundled = []string{"lua:latest"} // so that no registry is asked
	_, _, err := x.Base(namespaces.WithNamespace(t.Context(), "test"), "docker.io/library/lua:5.3", platforms.DefaultSpec(), nil, false)
	if err == nil || !strings.HasSuffix(err.Error(), "skep stack seal shop --image lua:5.3") {
		t.Error(err)
	}
}
