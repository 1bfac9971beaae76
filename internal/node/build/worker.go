package build

import (
	"context"
	"errors"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"

	"github.com/containerd/containerd/v2/core/diff"
	"github.com/containerd/containerd/v2/core/mount"
	"github.com/containerd/containerd/v2/pkg/namespaces"
	"github.com/distribution/reference"
	"github.com/moby/buildkit/client"
	"github.com/moby/buildkit/exporter"
	"github.com/moby/buildkit/exporter/containerimage/exptypes"
	"github.com/moby/buildkit/session"
	httpsource "github.com/moby/buildkit/source/http"
	"github.com/moby/buildkit/util/tracing"
	"github.com/moby/buildkit/worker/base"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/node/image"
	"github.com/skep-dev/skep/internal/skepapi"
)

// mobyExporter is the exporter that Docker's clients request for an image in the daemon's store.
const mobyExporter = "moby"

// builtWorker is a BuildKit worker that stores its results as images of this daemon, and reads contexts from
// request bodies.
type builtWorker struct {
	*base.Worker
	images Images
	runs   stepRuns
	sealed sealedBuilds
}

func newBuiltWorker(w *base.Worker, images Images, from *uploads) (*builtWorker, error) {
	src, err := httpsource.NewSource(httpsource.Opt{CacheAccessor: w.CacheManager(), Transport: from})
	if err != nil {
		return nil, err
	}
	w.SourceManager.Register(src)
	dirs, err := newDirectories(w.CacheManager())
	if err != nil {
		return nil, err
	}
	w.SourceManager.Register(dirs)
	return &builtWorker{Worker: w, images: images}, nil
}

// Exporter returns the exporter with a name. Both "moby" and "image" get BuildKit's image exporter, wrapped in
// imageExporter.
func (w *builtWorker) Exporter(name string, sessions *session.Manager) (exporter.Exporter, error) {
	if name != mobyExporter && name != client.ExporterImage {
		return w.Worker.Exporter(name, sessions)
	}
	e, err := w.Worker.Exporter(client.ExporterImage, sessions)
	return imageExporter{e, w.images}, err
}

// intermediateExport returns the export of an image that is not the result of a build, and so has no event.
func (w *builtWorker) intermediateExport(ctx context.Context) (exporter.ExporterInstance, error) {
	e, err := w.Worker.Exporter(client.ExporterImage, nil)
	if err != nil {
		return nil, err
	}
	return imageExporter{Exporter: e}.Resolve(ctx, 0, nil)
}

// imageExporter normalizes image names for the image store, and unpacks the layers.
type imageExporter struct {
	exporter.Exporter
	images Images // if it is nil, no event is published
}

func (e imageExporter) Resolve(ctx context.Context, id int, attrs map[string]string) (exporter.ExporterInstance, error) {
	all := map[string]string{
		string(exptypes.OptKeyUnpack): "true", string(exptypes.OptKeyDanglingPrefix): image.Dangling, string(exptypes.OptKeyDanglingEmptyOnly): "true",
	}
	for k, v := range attrs {
		all[k] = v
	}
	names, err := fullNames(strings.Split(all[string(exptypes.OptKeyName)], ","))
	if err != nil {
		return nil, err
	}
	all[string(exptypes.OptKeyName)] = strings.Join(names, ",")
	// This attribute is skep's own, so BuildKit does not get it.
	delete(all, skepapi.BuildForSwarm)
	export, err := e.Exporter.Resolve(ctx, id, all)
	return imageExport{export, e.images, attrs[skepapi.BuildForSwarm] == "true"}, err
}

// imageExport tells the snapshotter which result is being unpacked, and publishes the new image.
type imageExport struct {
	exporter.ExporterInstance
	images   Images
	forSwarm bool
}

func (e imageExport) Export(ctx context.Context, from *exporter.Source, info exporter.ExportBuildInfo) (map[string]string, exporter.FinalizeFunc, exporter.DescriptorReference, error) {
	if e.forSwarm {
		ctx = image.ForSwarm(ctx)
	}
	res, finish, desc, err := e.ExporterInstance.Export(context.WithValue(ctx, exportSourceKey{}, from), from, info)
	if id := builtImageID(res); err == nil && id != "" && e.images != nil {
		e.images.PublishCreated(id)
	}
	return res, finish, desc, err
}

// fullNames returns names in the image store's normalized form, without duplicates.
func fullNames(given []string) (full []string, err error) {
	for _, name := range given {
		if name == "" {
			continue
		}
		named, err := reference.ParseNormalizedNamed(name)
		if err != nil {
			return nil, errs.Invalidf("invalid reference format: %q", name)
		}
		if _, ok := named.(reference.Digested); ok {
			return nil, errs.Invalidf("build tag cannot contain a digest")
		}
		if n := reference.TagNameOnly(named).String(); !slices.Contains(full, n) {
			full = append(full, n)
		}
	}
	return full, nil
}

// uploads is an http.RoundTripper that serves request bodies to BuildKit under made-up URLs. Other URLs are
// fetched normally.
type uploads struct {
	mu   sync.Mutex
	open map[string]io.ReadCloser // by host name
}

func newUploads() *uploads { return &uploads{open: map[string]io.ReadCloser{}} }

// uploadDomain is the domain of uploads' URLs. It never resolves (RFC 2606).
const uploadDomain = ".build-context.invalid"

// add returns a URL from which body can be read once. The caller calls drop afterwards.
func (u *uploads) add(body io.ReadCloser) (url string, drop func()) {
	host := ident.New() + uploadDomain
	u.mu.Lock()
	defer u.mu.Unlock()
	u.open[host] = body
	return "http://" + host, func() {
		u.mu.Lock()
		defer u.mu.Unlock()
		delete(u.open, host)
	}
}

// RoundTrip answers a request for an upload.
func (u *uploads) RoundTrip(r *http.Request) (*http.Response, error) {
	if !strings.HasSuffix(r.URL.Host, uploadDomain) {
		return tracing.DefaultTransport.RoundTrip(r)
	}
	u.mu.Lock()
	body := u.open[r.URL.Host]
	delete(u.open, r.URL.Host)
	u.mu.Unlock()
	if body == nil {
		return nil, errors.New("the build context was sent once, and has been read")
	}
	return &http.Response{
		Status: "200 OK", StatusCode: http.StatusOK, Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1,
		Header: http.Header{}, Body: body, ContentLength: -1, Request: r,
	}, nil
}

// applier unpacks layers with the daemon's diff service, so that its limits of disk space apply.
type applier struct {
	diff.Applier
	namespace string
}

func (a applier) Apply(ctx context.Context, desc ocispec.Descriptor, mounts []mount.Mount, opts ...diff.ApplyOpt) (ocispec.Descriptor, error) {
	return a.Applier.Apply(namespaces.WithNamespace(ctx, a.namespace), desc, mounts, opts...)
}
