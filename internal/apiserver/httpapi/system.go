package httpapi

import (
	"context"
	"net/http"
	"runtime"
	"strings"

	"github.com/moby/moby/api/types/build"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/image"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/system"

	"github.com/skep-dev/skep/internal/node/engine"
	imagestore "github.com/skep-dev/skep/internal/node/image"
)

// systemHandlers serves the descriptions of the daemon and its host.
type systemHandlers struct {
	host       *Host
	containers interface {
		List(ctx context.Context, opts engine.ListOptions) ([]container.Summary, error)
	}
	images interface {
		List(ctx context.Context, opts imagestore.ListOptions) ([]image.Summary, error)
	}
	swarm func(context.Context) swarm.Info
}

func (h *systemHandlers) routes() []route {
	return []route{
		{"GET /_ping", reads, quick, 0, h.ping}, // also answers HEAD
		{"GET /version", reads, quick, 0, h.version},
		{"GET /info", reads, listing, 0, h.info},
	}
}

func (h *systemHandlers) ping(w http.ResponseWriter, r *http.Request) error {
	header := w.Header()
	header.Set("Cache-Control", "no-cache, no-store, must-revalidate")
	header.Set("Pragma", "no-cache")
	header.Set("Builder-Version", string(build.BuilderBuildKit))
	header.Set("Swarm", swarmHeader(h.swarm(r.Context())))
	header.Set("Content-Type", "text/plain; charset=utf-8")
	if r.Method == http.MethodHead {
		header.Set("Content-Length", "0")
		return nil
	}
	_, err := w.Write([]byte("OK"))
	return err
}

// swarmHeader returns the value of ping's header Swarm: the state of the node and, in a swarm, its
// role.
func swarmHeader(info swarm.Info) string {
	switch {
	case info.LocalNodeState != swarm.LocalNodeStateActive:
		return string(info.LocalNodeState)
	case info.ControlAvailable:
		return string(info.LocalNodeState) + "/manager"
	}
	return string(info.LocalNodeState) + "/worker"
}

func (h *systemHandlers) version(w http.ResponseWriter, r *http.Request) error {
	host := h.host
	engineDetails := map[string]string{
		"ApiVersion": MaxAPIVersion, "MinAPIVersion": MinAPIVersion, "Os": runtime.GOOS, "Arch": runtime.GOARCH,
		"GoVersion": runtime.Version(), "GitCommit": host.GitCommit, "BuildTime": host.BuildTime,
		"KernelVersion": host.Kernel, "Experimental": boolString(host.Experimental),
	}
	v := system.VersionResponse{
		Platform:   system.PlatformInfo{Name: "skep"},
		Version:    host.Version,
		APIVersion: MaxAPIVersion, MinAPIVersion: MinAPIVersion,
		Os: runtime.GOOS, Arch: runtime.GOARCH,
		Components: []system.ComponentVersion{
			{Name: "Engine", Version: host.Version, Details: engineDetails},
			{Name: "containerd", Version: host.Containerd, Details: map[string]string{"GitCommit": ""}},
			{Name: "runc", Version: host.Runc, Details: map[string]string{"GitCommit": ""}},
			{Name: "docker-init", Version: host.Init, Details: map[string]string{"GitCommit": ""}},
		},
		GitCommit: host.GitCommit, GoVersion: runtime.Version(), KernelVersion: host.Kernel,
		Experimental: host.Experimental, BuildTime: host.BuildTime,
	}
	if strings.HasPrefix(r.UserAgent(), "docker-compose/1.") {
		v.APIVersion = "1.44" // Compose 1 uses the version reported here, and needs fields that later ones lack
	}
	return writeJSON(w, r, http.StatusOK, v)
}

func boolString(b bool) string {
	if b {
		return "true"
	}
	return "false"
}

// info handles GET /info.
func (h *systemHandlers) info(w http.ResponseWriter, r *http.Request) error {
	h.host.Plugins.All(r.Context()) // scans for new plugins, so that info lists them; the result is not needed
	info := h.host.current().info()
	problems, err := h.host.problems(r)
	if err != nil {
		return err
	}
	info.Swarm, info.Warnings = h.swarm(r.Context()), warningsOf(problems)
	list, err := h.containers.List(r.Context(), engine.ListOptions{All: true})
	if err != nil {
		return err
	}
	info.Containers = len(list)
	for _, c := range list {
		switch c.State {
		case container.StateRunning, container.StateRestarting:
			info.ContainersRunning++
		case container.StatePaused:
			info.ContainersPaused++
		default:
			info.ContainersStopped++
		}
	}
	images, err := h.images.List(r.Context(), imagestore.ListOptions{})
	if err != nil {
		return err
	}
	info.Images = len(images)
	if !apiBefore(r, "1.50") {
		return writeJSON(w, r, http.StatusOK, info)
	}
	return writeAs(w, r, http.StatusOK, info, func(info system.Info) (any, error) { return legacyInfo(r, info) })
}
