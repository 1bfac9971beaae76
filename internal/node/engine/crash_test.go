package engine

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"

	"github.com/skep-dev/skep/internal/node/image"
	"github.com/skep-dev/skep/internal/node/runtime"
	"github.com/skep-dev/skep/internal/node/runtime/logger"
	"github.com/skep-dev/skep/internal/node/runtime/pid1"
	"github.com/skep-dev/skep/internal/node/runtime/shim"
	storedvolume "github.com/skep-dev/skep/internal/node/volume"
)

// churnRoot is the environment variable with the directory in which a child process creates and removes
// containers until it is killed.
const churnRoot = "SKEP_TEST_CHURN"

func TestMain(m *testing.M) {
	// If scripts/build-runtime.sh has not run in this clone, the test binary serves as the runtime programs,
	// as a skep that embeds none does.
	switch args := os.Args[1:]; filepath.Base(os.Args[0]) {
	case runtime.ShimFile:
		os.Exit(shim.Main(args))
	case runtime.LoggerFile:
		os.Exit(logger.Main())
	case runtime.InitFile:
		os.Exit(pid1.Main(args))
	}
	if os.Getenv(remapped) != "" {
		if err := shareMounts(); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
	}
	if os.Getenv(churnRoot) == "" {
		var err error
		if unpackedPrograms, err = os.MkdirTemp("", "skep-programs-"); err != nil {
			panic(err)
		}
		defer os.RemoveAll(unpackedPrograms)
		m.Run()
		return
	}
	if err := churn(context.Background(), os.Getenv(churnRoot)); err != nil {
		fmt.Fprintln(os.Stderr, err)
	}
	os.Exit(1)
}

func churnConfig(root string) Config {
	return Config{
		DataRoot: filepath.Join(root, "data"), ExecRoot: filepath.Join(root, "run"),
		CgroupParent: "/skep-test-" + filepath.Base(root), ContainersPerShim: 3, Log: slog.New(slog.NewTextHandler(os.Stderr, nil)),
	}
}

// churn creates, starts and removes containers concurrently, for ever.
func churn(ctx context.Context, root string) error {
	cfg := churnConfig(root)
	store, err := OpenLayers(ctx, cfg)
	if err != nil {
		return err
	}
	cfg.Layers, cfg.Images = store, image.New(image.Config{Client: store.Client, Namespace: store.Namespace, Snapshotter: store.Snapshotter})
	if cfg.Volumes, err = storedvolume.New(storedvolume.Config{Root: filepath.Join(cfg.DataRoot, "volumes")}); err != nil {
		return err
	}
	e, err := New(ctx, cfg)
	if err != nil {
		return err
	}
	failed := make(chan error, 1)
	for range 3 {
		go func() {
			for {
				req := CreateRequest{}
				req.Request.Config = &container.Config{Image: "busybox:1", Cmd: []string{"sleep", "1000"}}
				req.Request.HostConfig = &container.HostConfig{NetworkMode: "none", Mounts: []mount.Mount{
					{Type: mount.TypeVolume, Source: "shared", Target: "/v"}, withSubpath("kept", "sub", "/s"),
				}}
				c, err := e.Create(ctx, req)
				if err == nil {
					err = e.Start(ctx, c.ID)
				}
				if err == nil {
					err = e.Remove(ctx, c.ID, RemoveOptions{Force: true})
				}
				if err != nil {
					failed <- err
				}
			}
		}()
	}
	fmt.Println("ready")
	return <-failed
}
