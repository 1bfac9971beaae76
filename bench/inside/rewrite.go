package main

import (
	"context"
	"crypto/rand"
	"fmt"
	mathrand "math/rand/v2"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"
)

// rewrite overwrites a random file *.data in dir at each interval, or never if that is zero. It writes the times of its
// start and of SIGTERM to the files "started" and "stopped".
func rewrite(dir, interval string) error {
	every, err := time.ParseDuration(interval)
	if err != nil {
		return err
	}
	ctx, cancel := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer cancel()
	record := func(event string) error {
		return os.WriteFile(filepath.Join(dir, event), fmt.Append(nil, time.Now().UnixNano()), 0o644)
	}
	if err := record("started"); err != nil {
		return err
	}
	for ticks := time.Tick(every); ; {
		select {
		case <-ctx.Done():
			return record("stopped")
		case <-ticks:
			if err := rewriteOne(dir); err != nil {
				return err
			}
		}
	}
}

func rewriteOne(dir string) error {
	files, err := filepath.Glob(filepath.Join(dir, "*.data"))
	if err != nil || len(files) == 0 {
		return err
	}
	path := files[mathrand.N(len(files))]
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	content := make([]byte, info.Size())
	rand.Read(content)
	return os.WriteFile(path, content, 0o644)
}
