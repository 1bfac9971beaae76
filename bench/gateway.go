package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// httpProxy is a proxy that serves HTTP on port, and HTTPS on the next one.
type httpProxy struct {
	suffix  string // of its figures
	port    int
	command []string
	pid     int
}

// gateway measures the gateway's proxy beside Traefik, HAProxy and nginx, on the loopback of a network namespace.
// Each proxy has the first core; wrk and the backend, an nginx that answers with 1 kB, share the second. No proxy
// writes an access log, and all add X-Forwarded-For and keep their connections to the backend.
func gateway(ctx context.Context, b *bench) error { return onLoopback(ctx, b.measureProxies) }

// gatewayRelease measures the gateway in the same way beside that of 1.3.0.
func gatewayRelease(ctx context.Context, b *bench) error {
	return onLoopback(ctx, func(ctx context.Context, dir string) error { return measureRelease(ctx, b, dir) })
}

// onLoopback runs a measurement in a new network namespace, with a directory that has the files of the proxies.
func onLoopback(ctx context.Context, measure func(ctx context.Context, dir string) error) error {
	dir, err := os.MkdirTemp("", "skep-bench-gateway")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	if err := writeProxyFiles(dir); err != nil {
		return err
	}

	done := make(chan error, 1)
	go func() {
		runtime.LockOSThread() // the thread ends with the goroutine, and the namespace and the processes with it
		if err := syscall.Unshare(syscall.CLONE_NEWNET); err != nil {
			done <- err
			return
		}
		up := exec.CommandContext(ctx, "ip", "link", "set", "lo", "up")
		if _, err := output(up, up.Run); err != nil {
			done <- err
			return
		}
		done <- measure(ctx, dir)
	}()
	return <-done
}

func (b *bench) measureProxies(ctx context.Context, dir string) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	tools, traefik := filepath.Join(b.work, "proxies"), cmp.Or(os.Getenv("TRAEFIK"), filepath.Join(b.work, "traefik", "bin", "traefik"))
	nginx := []string{filepath.Join(tools, "nginx"), "-p", dir, "-e", "stderr", "-c"}
	backend := &httpProxy{port: backendPort, command: append(slices.Clone(nginx), "backend.conf")}
	proxies := []*httpProxy{
		{port: gatewayPort, command: []string{self, serveGatewayCommand}},
		{suffix: "-haproxy", port: 8020, command: []string{filepath.Join(tools, "haproxy"), "-db", "-f", "haproxy.cfg"}},
		{suffix: "-nginx", port: 8030, command: append(slices.Clone(nginx), "nginx.conf")},
	}
	if _, err := os.Stat(traefik); err == nil || os.Getenv("TRAEFIK") != "" {
		proxies = append(proxies, &httpProxy{suffix: "-traefik", port: 8040, command: []string{traefik, "--configfile=traefik.yml"}})
	} else {
		fmt.Fprintln(os.Stderr, "Traefik is not measured: it is installed with micromamba, which is missing")
	}
	for _, p := range append(proxies, backend) {
		core := "0"
		if p == backend {
			core = "1"
		}
		stop, err := p.start(ctx, dir, core)
		if err != nil {
			return err
		}
		defer stop()
	}
	for _, p := range proxies { // to warm up
		if _, err := b.wrk(ctx, p, "kept", dir); err != nil {
			return err
		}
	}
	for range b.m.runs {
		for _, load := range []string{"kept", "short", "tls-kept", "tls-short"} {
			cpu := map[string]float64{}
			for _, p := range proxies {
				if cpu[p.suffix], err = b.loadProxy(ctx, p, load, dir); err != nil {
					return fmt.Errorf("%s%s: %w", load, p.suffix, err)
				}
			}
			if traefik, measured := cpu["-traefik"]; measured { // within one run, so that other load affects both alike
				b.record(b.ours, "gateway-"+load+"-cpu-to-traefik", "", cpu[""]/traefik)
			}
		}
		slices.Reverse(proxies)
	}
	return nil
}

// start starts the process on one core and waits until it listens.
func (p *httpProxy) start(ctx context.Context, dir, core string) (stop func(), err error) {
	cmd := exec.Command("taskset", append([]string{"-c", core}, p.command...)...)
	cmd.Dir, cmd.Stderr, cmd.SysProcAttr = dir, os.Stderr, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	p.pid = cmd.Process.Pid
	stop = func() {
		cmd.Process.Kill()
		cmd.Wait()
	}
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	err = await(ctx, p.command[0], 50*time.Millisecond, func() (bool, error) {
		conn, err := net.Dial("tcp", "127.0.0.1:"+strconv.Itoa(p.port)) // in this thread's namespace
		if err == nil {
			conn.Close()
		}
		return err == nil, nil
	})
	if err != nil {
		stop()
	}
	return stop, err
}

// cpu returns the CPU seconds that the process has used.
func (p *httpProxy) cpu() (seconds float64, err error) {
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", p.pid))
	for _, file := range threads {
		var nanos float64
		text, err := os.ReadFile(file)
		if err == nil {
			_, err = fmt.Sscan(string(text), &nanos)
		}
		if err != nil {
			return 0, err
		}
		seconds += nanos / 1e9
	}
	return seconds, nil
}

// wrk sends requests on 32 connections for a second, and returns its output.
func (b *bench) wrk(ctx context.Context, p *httpProxy, load, dir string) (string, error) {
	url := fmt.Sprintf("http://localhost:%d/", p.port)
	if strings.HasPrefix(load, "tls") {
		url = fmt.Sprintf("https://localhost:%d/", p.port+1)
	}
	args := []string{"-c", "1", filepath.Join(b.work, "proxies", "wrk"), "-t1", "-c32", "-d1s", "-s", filepath.Join(dir, "report.lua"), url}
	if strings.HasSuffix(load, "short") {
		args = append(args, "-H", "Connection: close")
	}
	wrk := exec.CommandContext(ctx, "taskset", args...)
	wrk.Env = append(os.Environ(), "OPENSSL_CONF="+filepath.Join(dir, "openssl.cnf"))
	return output(wrk, wrk.Run)
}

// loadProxy records the figures of one proxy under one kind of load, and returns its CPU time for a request.
func (b *bench) loadProxy(ctx context.Context, p *httpProxy, load, dir string) (float64, error) {
	before, err := p.cpu()
	if err != nil {
		return 0, err
	}
	out, err := b.wrk(ctx, p, load, dir)
	after, cpuErr := p.cpu()
	if err := errors.Join(err, cpuErr); err != nil {
		return 0, err
	}
	var requests, bytes, micros, failed, median, slowest float64
	_, report, _ := strings.Cut(out, "report:")
	if _, err := fmt.Sscan(report, &requests, &bytes, &micros, &failed, &median, &slowest); err != nil || failed > 0 || requests == 0 {
		return 0, fmt.Errorf("requests have failed:\n%s", out)
	}
	if bytes < requests*bodySize { // wrk takes a redirect for a success
		return 0, fmt.Errorf("the responses are not the backend's:\n%s", out)
	}
	name, cpu := "gateway-"+load, (after-before)*1e6/requests
	b.record(b.ours, name+"-requests"+p.suffix, "1/s", requests/micros*1e6)
	b.record(b.ours, name+"-cpu"+p.suffix, "CPU µs", cpu)
	b.record(b.ours, name+"-median"+p.suffix, "ms", median/1000)
	b.record(b.ours, name+"-p99"+p.suffix, "ms", slowest/1000)
	return cpu, nil
}
