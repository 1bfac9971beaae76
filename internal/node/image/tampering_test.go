//go:build root

package image

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
)

// tamperingProxy is a proxy for a registry. While tamper is set, it is applied to the responses for one
// layer.
type tamperingProxy struct {
	layer  atomic.Pointer[string] // its digest
	tamper atomic.Pointer[func(*http.Response)]
	begun  atomic.Pointer[string] // the last requested Range
}

func (b *tamperingProxy) serve(t *testing.T, registry string) (host string) {
	t.Helper()
	to := &url.URL{Scheme: "http", Host: registry}
	proxy := &httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(to); r.Out.Host = r.In.Host },
		ModifyResponse: func(r *http.Response) error {
			if layer := b.layer.Load(); layer == nil || !strings.HasSuffix(r.Request.URL.Path, *layer) || r.Request.Method != http.MethodGet {
				return nil
			}
			asked := r.Request.Header.Get("Range")
			b.begun.Store(&asked)
			if tamper := b.tamper.Load(); tamper != nil {
				(*tamper)(r)
			}
			return nil
		},
	}
	srv := httptest.NewServer(proxy)
	t.Cleanup(srv.Close)
	return srv.Listener.Addr().String()
}

// body is a response body that is read through read.
type body struct {
	io.ReadCloser
	read func([]byte) (int, error)
}

func (b body) Read(p []byte) (int, error) { return b.read(p) }

// flipBits inverts all bits of the response.
func flipBits(r *http.Response) {
	from := r.Body
	r.Body = body{from, func(p []byte) (int, error) {
		n, err := from.Read(p)
		for i := range p[:n] {
			p[i] ^= 0xff
		}
		return n, err
	}}
}

// lengthen sends more data than was announced.
func lengthen(r *http.Response) {
	r.ContentLength *= 2
	r.Header.Set("Content-Length", strconv.FormatInt(r.ContentLength, 10))
	r.Body = body{r.Body, io.MultiReader(r.Body, strings.NewReader(strings.Repeat("x", int(r.ContentLength/2)))).Read}
}

// cut disconnects in the middle of the response.
func cut(r *http.Response) {
	left := r.ContentLength / 2
	from := r.Body
	r.Body = body{from, func(p []byte) (int, error) {
		if left == 0 {
			return 0, errors.New("gone")
		}
		n, err := from.Read(p[:min(int64(len(p)), left)])
		left -= int64(n)
		return n, err
	}}
}

// TestTamperedLayersAreRejected checks that wrong content for a layer is rejected, whatever the headers say,
// and does not prevent a later pull of the right content.
func TestTamperedLayersAreRejected(t *testing.T) {
	reg := realRegistry(t)
	for name, tamper := range map[string]func(*http.Response){"spoilt": flipBits, "lengthened": lengthen, "cut": cut} {
		t.Run(name, func(t *testing.T) {
			var b tamperingProxy
			from, to := newStore(t), newStore(t)
			to.firstPause = 0
			ref := b.serve(t, reg) + "/" + name + ":1"
			data, id := dockerArchive(t, strings.Repeat(name, 1<<16), ref)
			load(t, from, data)
			if err := from.Push(t.Context(), ref, nil, nil, nil); err != nil {
				t.Fatal(err)
			}
			f, err := from.index.find(from.withNamespace(t.Context()), ref)
			if err != nil {
				t.Fatal(err)
			}
			layer := f.manifest.Layers[0].Digest.String()
			b.layer.Store(&layer)
			b.tamper.Store(&tamper)
			if err := to.Pull(t.Context(), ref, nil, nil, nil); err == nil {
				t.Fatal("the tampered image was pulled")
			}
			if _, err := to.Resolve(t.Context(), ref); err == nil {
				t.Error("the tampered image can be resolved")
			}
			b.tamper.Store(nil)
			if err := to.Pull(t.Context(), ref, nil, nil, nil); err != nil {
				t.Fatal("pull of the intact image: ", err)
			}
			if img, err := to.Resolve(t.Context(), ref); err != nil || img.ID != id {
				t.Errorf("%+v %v", img, err)
			}
			if asked := *b.begun.Load(); name == "cut" && (asked == "" || strings.HasPrefix(asked, "bytes=0-")) {
				t.Errorf("the interrupted layer was requested from its start: %q", asked)
			}
		})
	}
}
