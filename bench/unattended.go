package main

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/moby/moby/api/types/mount"
)

// unattended measures the memory of an idle manager with one service. Ours also has receivers of alerts and a backup target,
// and has used them. The peer has neither, and may be a build that lacks them.
func unattended(ctx context.Context, b *bench) error {
	// The memory rises and falls with the garbage collector, which runs every two minutes. The runs cover that time.
	return b.withAlertsAndBackups(ctx, nil, func(_ int, s *side) error {
		used, err := s.hosts[0].memory()
		b.record(s, "unattended-memory", "MB", used)
		return errors.Join(err, pause(ctx, 10*time.Second))
	})
}

// installation measures an idle node that has all that a small team uses: one service behind the gateway, the dashboard,
// alerts and backups. The peer is a manager with only the service.
func installation(ctx context.Context, b *bench) error {
	commands := []string{
		"gateway enable --no-acme", "access enable",
		"service update --detach --label-add skep.http.host=db.test --label-add skep.http.port=80 --label-add skep.http.tls=local db",
	}
	return b.withAlertsAndBackups(ctx, commands, func(_ int, s *side) error {
		m, err := s.meter()
		if err == nil {
			err = pause(ctx, 10*time.Second)
		}
		cpu, errCPU := m.used()
		memory, errMemory := s.hosts[0].memory()
		b.record(s, "installation-cpu", "% of a core", 100*cpu/m.wall())
		b.record(s, "installation-memory", "MB", memory)
		return errors.Join(err, errCPU, errMemory)
	})
}

// withAlertsAndBackups starts a manager with one service on each side. Ours gets alerts, backups and further commands.
// When the daemons are idle, it calls sample for each run.
func (b *bench) withAlertsAndBackups(ctx context.Context, commands []string, sample func(run int, s *side) error) error {
	if err := b.swarms(ctx, 1, 1); err != nil {
		return err
	}
	for _, s := range b.sides() {
		spec := service("db", 1)
		spec.TaskTemplate.ContainerSpec.Mounts = []mount.Mount{{Type: mount.TypeVolume, Source: "data", Target: "/data"}}
		if s == b.ours {
			spec.Labels = map[string]string{"skep.backup": "@daily"}
		}
		id, err := s.hosts[0].create(ctx, spec)
		if err == nil {
			err = s.hosts[0].waitRunning(ctx, id, 1)
		}
		if err != nil {
			return err
		}
	}
	dir, err := os.MkdirTemp("", "skep-bench-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	h := b.ours.hosts[0]
	plain, err := receiverFor(h)
	secure, failed := receiverFor(h)
	if err = errors.Join(err, failed, os.Mkdir(filepath.Join(dir, "target"), 0o700),
		os.WriteFile(filepath.Join(dir, "passphrase"), []byte("passphrase of the bench"), 0o600)); err != nil {
		return err
	}
	plain.Start()
	defer plain.Close()
	secure.StartTLS()
	defer secure.Close()
	// The host's CAs do not verify this server, but the daemon loads them as it does for a real one.
	if _, err := b.ours.runCLI(ctx, h, "alert", "receiver", "add", "secure", secure.URL); err == nil {
		return errors.New("a receiver with an unknown CA was accepted")
	}
	for _, line := range append([]string{
		"alert receiver rm secure", "alert receiver add hook " + plain.URL, "alert receiver add --type heartbeat pulse " + plain.URL,
		"backup target add --passphrase-file " + dir + "/passphrase bench " + dir + "/target", "backup run",
	}, commands...) {
		if _, err := b.ours.runCLI(ctx, h, strings.Fields(line)...); err != nil {
			return err
		}
	}
	if err := pause(ctx, time.Minute); err != nil { // let the daemons release what they have used
		return err
	}
	return b.each(ctx, sample)
}

// receiverFor returns a server that takes all requests, at an address that a host reaches. It is not started.
func receiverFor(h *host) (*httptest.Server, error) {
	route, err := net.Dial("udp", net.JoinHostPort(h.m.Addr.String(), "9")) // sends nothing
	if err != nil {
		return nil, err
	}
	defer route.Close()
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: route.LocalAddr().(*net.UDPAddr).IP})
	if err != nil {
		return nil, err
	}
	return &httptest.Server{Listener: l, Config: &http.Server{Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})}}, nil
}
