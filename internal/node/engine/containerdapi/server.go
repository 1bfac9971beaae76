// Package containerdapi serves the part of containerd's API by which cAdvisor, ctr and monitoring agents
// list containers, in Docker's namespace. Calls that change something or are about images are not
// implemented; neither is introspection, so that buildkitd does not try to build there. engine serves it
// on a socket that daemon opens.
package containerdapi

import (
	"context"
	"encoding/json"
	"errors"
	"net"
	"path/filepath"
	"strings"
	"time"

	containersapi "github.com/containerd/containerd/api/services/containers/v1"
	namespacesapi "github.com/containerd/containerd/api/services/namespaces/v1"
	tasksapi "github.com/containerd/containerd/api/services/tasks/v1"
	versionapi "github.com/containerd/containerd/api/services/version/v1"
	"github.com/containerd/containerd/api/types/task"
	"github.com/containerd/containerd/v2/pkg/filters"
	"github.com/containerd/containerd/v2/pkg/namespaces"
	"github.com/moby/moby/api/types/container"
	"github.com/opencontainers/runtime-spec/specs-go"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/internal/node/engine/record"
)

// dockerNamespace is the containerd namespace of dockerd's containers.
const dockerNamespace = "moby"

// Containers is a server for the containers that All returns.
type Containers struct {
	All     func() []record.Record
	Cgroup  func(record.Record) string
	Version string // of the containerd packages in this daemon
}

// Serve serves until ctx ends.
func (c *Containers) Serve(ctx context.Context, l net.Listener) error {
	s := grpc.NewServer(grpc.MaxRecvMsgSize(1<<20), grpc.MaxConcurrentStreams(100), grpc.ConnectionTimeout(10*time.Second))
	containersapi.RegisterContainersServer(s, containers{c: c})
	tasksapi.RegisterTasksServer(s, tasks{c: c})
	namespacesapi.RegisterNamespacesServer(s, namespaceServer{})
	versionapi.RegisterVersionServer(s, version{c: c})
	defer context.AfterFunc(ctx, s.Stop)()
	if err := s.Serve(l); err != nil && ctx.Err() == nil && !errors.Is(err, grpc.ErrServerStopped) {
		return err
	}
	return nil
}

// inNamespace returns the containers in the containerd namespace of a call: all in Docker's, and none in any other.
func (c *Containers) inNamespace(ctx context.Context) []record.Record {
	if namespace, _ := namespaces.Namespace(ctx); namespace != dockerNamespace {
		return nil
	}
	return c.All()
}

func (c *Containers) find(ctx context.Context, id string) (record.Record, error) {
	for _, rec := range c.inNamespace(ctx) {
		if rec.ID == id {
			return rec, nil
		}
	}
	return record.Record{}, status.Errorf(codes.NotFound, "container %q: not found", id)
}

type containers struct {
	containersapi.UnimplementedContainersServer
	c *Containers
}

func (s containers) Get(ctx context.Context, r *containersapi.GetContainerRequest) (*containersapi.GetContainerResponse, error) {
	rec, err := s.c.find(ctx, r.GetID())
	if err != nil {
		return nil, err
	}
	ctr, err := s.c.container(rec)
	return &containersapi.GetContainerResponse{Container: ctr}, err
}

func (s containers) List(ctx context.Context, r *containersapi.ListContainersRequest) (*containersapi.ListContainersResponse, error) {
	out := &containersapi.ListContainersResponse{}
	return out, s.each(ctx, r, func(c *containersapi.Container) error {
		out.Containers = append(out.Containers, c)
		return nil
	})
}

func (s containers) ListStream(r *containersapi.ListContainersRequest, stream containersapi.Containers_ListStreamServer) error {
	return s.each(stream.Context(), r, func(c *containersapi.Container) error {
		return stream.Send(&containersapi.ListContainerMessage{Container: c})
	})
}

// each yields the containers that pass the request's filters.
func (s containers) each(ctx context.Context, r *containersapi.ListContainersRequest, yield func(*containersapi.Container) error) error {
	filter, err := filters.ParseAll(r.GetFilters()...)
	if err != nil {
		return status.Error(codes.InvalidArgument, err.Error())
	}
	for _, rec := range s.c.inNamespace(ctx) {
		ctr, err := s.c.container(rec)
		if err != nil {
			return err
		}
		if !filter.Match(filters.AdapterFunc(func(path []string) (string, bool) {
			switch path[0] {
			case "id":
				return ctr.ID, true
			case "image":
				return ctr.Image, true
			case "labels":
				v, ok := ctr.Labels[strings.Join(path[1:], ".")]
				return v, ok
			}
			return "", false
		})) {
			continue
		}
		if err := yield(ctr); err != nil {
			return err
		}
	}
	return nil
}

// container converts a record to containerd's type. The OCI configuration has only the root directory,
// the process and the cgroup.
func (c *Containers) container(rec record.Record) (*containersapi.Container, error) {
	spec, err := json.Marshal(specs.Spec{
		Version: specs.Version, Hostname: rec.Config.Hostname,
		Root:    &specs.Root{Path: filepath.Join(rec.RunDir, "rootfs"), Readonly: rec.HostConfig.ReadonlyRootfs},
		Process: &specs.Process{Args: append([]string{rec.Path}, rec.Args...), Cwd: rec.Config.WorkingDir, Env: rec.Config.Env},
		Linux:   &specs.Linux{CgroupsPath: c.Cgroup(rec)},
	})
	return &containersapi.Container{
		ID: rec.ID, Labels: rec.Config.Labels, Image: rec.ImageName, Snapshotter: rec.Snapshot, SnapshotKey: rec.ID,
		Runtime:   &containersapi.Container_Runtime{Name: "io.containerd.runc.v2"},
		Spec:      &anypb.Any{TypeUrl: "types.containerd.io/opencontainers/runtime-spec/1/Spec", Value: spec},
		CreatedAt: timestamppb.New(rec.Created), UpdatedAt: timestamppb.New(rec.Created),
	}, err
}

type tasks struct {
	tasksapi.UnimplementedTasksServer
	c *Containers
}

// process returns a container's task, or nil if it does not run.
func process(rec record.Record) *task.Process {
	if rec.State.Pid == 0 {
		return nil
	}
	p := &task.Process{ContainerID: rec.ID, ID: rec.ID, Pid: uint32(rec.State.Pid), Status: task.Status_RUNNING}
	if rec.State.Status == container.StatePaused {
		p.Status = task.Status_PAUSED
	}
	return p
}

func (s tasks) Get(ctx context.Context, r *tasksapi.GetRequest) (*tasksapi.GetResponse, error) {
	rec, err := s.c.find(ctx, r.GetContainerID())
	if err != nil {
		return nil, err
	}
	p := process(rec)
	if p == nil {
		return nil, status.Errorf(codes.NotFound, "container %q has no running task: not found", rec.ID)
	}
	return &tasksapi.GetResponse{Process: p}, nil
}

func (s tasks) List(ctx context.Context, _ *tasksapi.ListTasksRequest) (*tasksapi.ListTasksResponse, error) {
	out := &tasksapi.ListTasksResponse{}
	for _, rec := range s.c.inNamespace(ctx) {
		if p := process(rec); p != nil {
			out.Tasks = append(out.Tasks, p)
		}
	}
	return out, nil
}

type namespaceServer struct {
	namespacesapi.UnimplementedNamespacesServer
}

func (namespaceServer) Get(_ context.Context, r *namespacesapi.GetNamespaceRequest) (*namespacesapi.GetNamespaceResponse, error) {
	if r.GetName() != dockerNamespace {
		return nil, status.Errorf(codes.NotFound, "namespace %q: not found", r.GetName())
	}
	return &namespacesapi.GetNamespaceResponse{Namespace: &namespacesapi.Namespace{Name: dockerNamespace}}, nil
}

func (namespaceServer) List(context.Context, *namespacesapi.ListNamespacesRequest) (*namespacesapi.ListNamespacesResponse, error) {
	return &namespacesapi.ListNamespacesResponse{Namespaces: []*namespacesapi.Namespace{{Name: dockerNamespace}}}, nil
}

type version struct {
	versionapi.UnimplementedVersionServer
	c *Containers
}

func (s version) Version(context.Context, *emptypb.Empty) (*versionapi.VersionResponse, error) {
	return &versionapi.VersionResponse{Version: s.c.Version}, nil
}
