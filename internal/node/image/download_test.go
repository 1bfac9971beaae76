//go:build root

package image

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/moby/moby/api/types/jsonstream"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

// flakyRegistry serves an image with one layer. fault gets the requests for one of its parts first, with their
// number from 1, and reports whether it has answered.
func flakyRegistry(t *testing.T, part string, fault func(n int, w http.ResponseWriter, r *http.Request, data string) bool) (ref string) {
	layer := string(tarOf(t, file{"content", strings.Repeat("data", 1<<20)}))
	layerDesc := descriptor(ocispec.MediaTypeImageLayer, layer)
	config := fmt.Sprintf(`{"architecture":"amd64","os":"linux","rootfs":{"type":"layers","diff_ids":[%q]}}`, layerDesc.Digest)
	configDesc := descriptor(ocispec.MediaTypeImageConfig, config)
	manifest := compact(t, ocispec.Manifest{MediaType: ocispec.MediaTypeImageManifest, Config: configDesc, Layers: []ocispec.Descriptor{layerDesc}})
	var mu sync.Mutex
	requests := 0
	return fakeRegistry(t, func(w http.ResponseWriter, r *http.Request) {
		name, data := "manifest", manifest
		switch {
		case strings.HasSuffix(r.URL.Path, layerDesc.Digest.String()):
			name, data = "layer", layer
		case strings.HasSuffix(r.URL.Path, configDesc.Digest.String()):
			name, data = "config", config
		}
		if name == part {
			mu.Lock()
			requests++
			n := requests
			mu.Unlock()
			if fault(n, w, r, data) {
				return
			}
		}
		w.Header().Set("Content-Type", ocispec.MediaTypeImageManifest)
		http.ServeContent(w, r, "", time.Time{}, strings.NewReader(data))
	}) + "/web:1"
}

// impatientStore returns a store that hardly pauses between attempts. If stalls is set, it waits only briefly for
// data too.
func impatientStore(t *testing.T, stalls bool) *Store {
	s := newStore(t)
	if s.firstPause = time.Millisecond; stalls {
		s.stallTime = 500 * time.Millisecond
	}
	return s
}

// pullWithin pulls an image and returns the statuses of its progress. The time limit only ends a hang.
func pullWithin(t *testing.T, s *Store, ref string) (statuses string, err error) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	err = s.Pull(ctx, ref, nil, nil, func(m jsonstream.Message) { statuses += m.Status + "\n" })
	return statuses, err
}

// stall sends the first n bytes of what was asked for, and then nothing.
func stall(w http.ResponseWriter, r *http.Request, data string, n int) {
	w.Header().Set("Content-Length", fmt.Sprint(len(data)))
	fmt.Fprint(w, data[:n])
	w.(http.Flusher).Flush()
	<-r.Context().Done()
}

func TestPullRetriesServerErrors(t *testing.T) {
	for part, status := range map[string]int{"manifest": 503, "config": 502, "layer": 500} {
		ref := flakyRegistry(t, part, func(n int, w http.ResponseWriter, _ *http.Request, _ string) bool {
			if n <= 2 {
				w.WriteHeader(status)
			}
			return n <= 2
		})
		statuses, err := pullWithin(t, impatientStore(t, false), ref)
		if err != nil || !strings.Contains(statuses, "Retrying") || !strings.Contains(statuses, http.StatusText(status)) {
			t.Errorf("%d for the %s: %v\n%s", status, part, err, statuses)
		}
	}
}

func TestPullResumesAfterAStall(t *testing.T) {
	ranges := make(chan string, 99)
	ref := flakyRegistry(t, "layer", func(n int, w http.ResponseWriter, r *http.Request, data string) bool {
		if n == 1 {
			stall(w, r, data, 1<<20)
			return true
		}
		ranges <- r.Header.Get("Range")
		return false
	})
	if _, err := pullWithin(t, impatientStore(t, true), ref); err != nil {
		t.Fatal(err)
	}
	if got := <-ranges; !strings.HasPrefix(got, "bytes=") {
		t.Errorf("the second request has the range %q", got)
	}
}

func TestPullThatKeepsFailingSaysWhy(t *testing.T) {
	for want, fault := range map[string]func(http.ResponseWriter, *http.Request, string){
		"after 5 attempts: received unexpected HTTP status: 500": func(w http.ResponseWriter, _ *http.Request, _ string) { w.WriteHeader(500) },
		"after 5 attempts: the registry has sent nothing for":    func(w http.ResponseWriter, r *http.Request, data string) { stall(w, r, data, 0) },
		"pull access denied": func(w http.ResponseWriter, _ *http.Request, _ string) { w.WriteHeader(403) },
	} {
		ref := flakyRegistry(t, "layer", func(_ int, w http.ResponseWriter, r *http.Request, data string) bool {
			fault(w, r, data)
			return true
		})
		s := impatientStore(t, strings.Contains(want, "nothing"))
		statuses, err := pullWithin(t, s, ref)
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(statuses, "Retrying") != strings.Contains(want, "attempts") {
			t.Errorf("got %v, want %q\n%s", err, want, statuses)
		}
		if all := tags(t, s, nil); len(all) > 0 {
			t.Errorf("%s: the store has the images %q", want, all)
		}
	}
}

// TestCutArchiveIsNotLoaded cuts an archive at each block, where a tar reader may see a regular end.
func TestCutArchiveIsNotLoaded(t *testing.T) {
	from, to := newStore(t), newStore(t)
	data, _ := dockerArchive(t, "one", "web:1")
	load(t, from, data)
	var saved strings.Builder
	if err := from.Save(t.Context(), []string{"web:1"}, &saved); err != nil {
		t.Fatal(err)
	}
	whole := strings.TrimRight(saved.String(), "\x00")
	for n := 0; n < len(whole); n += 512 {
		if to.Load(t.Context(), strings.NewReader(whole[:n]), nil) != nil {
			if all := tags(t, to, nil); len(all) > 0 {
				t.Fatalf("%d of %d bytes leave the images %q", n, len(whole), all)
			}
		} else if _, err := to.Resolve(t.Context(), "web:1"); err != nil {
			t.Fatalf("%d of %d bytes are loaded: %v", n, len(whole), err)
		} else {
			return // only files that the image does not need were missing
		}
	}
}
