package daemon

import (
	"bytes"
	"cmp"
	"errors"
	"io/fs"
	"log/slog"
	"net/url"
	"os"
	"path/filepath"
	"strings"

	containerd "github.com/containerd/containerd/v2/version"
	"github.com/google/uuid"
	"github.com/moby/moby/api/types/system"

	"github.com/skep-dev/skep/internal/apiserver/httpapi"
	"github.com/skep-dev/skep/internal/disk/atomicfile"
	"github.com/skep-dev/skep/internal/node/hostinfo"
	"github.com/skep-dev/skep/internal/node/plugin/pluginclient"
	"github.com/skep-dev/skep/internal/version"
)

// hostFacts returns the properties of this host and daemon for /info and /version.
func hostFacts(c *Config, log *slog.Logger) (httpapi.Host, error) {
	generic, err := hostinfo.ParseGeneric(c.Generic)
	if err != nil {
		return httpapi.Host{}, err
	}
	info := hostinfo.Read(log)
	if info.Users, err = hostinfo.ParseUsers(c.UsernsRemap); err != nil {
		return httpapi.Host{}, err
	}
	if c.SELinux && !info.SELinux {
		log.Warn("SELinux is not enabled on this host: containers run without labels")
	}
	info.SELinux = info.SELinux && c.SELinux
	info.CDIDirs, info.Generic, info.Plugins = c.CDIDirs, generic, pluginclient.New(pluginclient.DockerDirs())
	id, err := engineID(filepath.Join(c.DataRoot, "engine-id"))
	if err != nil {
		return httpapi.Host{}, err
	}
	build := version.Read()
	h := httpapi.Host{
		Host: info, ID: id,
		Version: build.Version, GitCommit: build.Commit, BuildTime: build.Time,
		DataRoot: c.DataRoot, Labels: c.Labels, Experimental: c.Experimental, Debug: c.Debug,
		HTTPProxy:  shownProxy(c.HTTPProxy, "HTTP_PROXY", "http_proxy"),
		HTTPSProxy: shownProxy(c.HTTPSProxy, "HTTPS_PROXY", "https_proxy"),
		NoProxy:    cmp.Or(c.NoProxy, os.Getenv("NO_PROXY"), os.Getenv("no_proxy")),
		Insecure:   c.Insecure, Mirrors: c.Mirrors,
		Containerd: strings.TrimSuffix(containerd.Version, "+unknown"),
		LogDriver:  c.LogDriver, Runtimes: c.Runtimes, RuntimeArgs: c.RuntimeArgs, DefaultRuntime: c.Runtime,
		SeccompProfile: c.SeccompProfile, NoNewPrivileges: c.NoNewPrivileges,
	}
	for _, p := range c.AddressPools {
		h.AddressPools = append(h.AddressPools, system.NetworkAddressPool{Base: p.Base, Size: p.Size})
	}
	return h, nil
}

// shownProxy returns the proxy in the configuration or the environment, without its password.
func shownProxy(proxy string, env ...string) string {
	for _, name := range env {
		proxy = cmp.Or(proxy, os.Getenv(name))
	}
	u, err := url.Parse(proxy)
	if err != nil || u.User == nil {
		return proxy
	}
	u.User = url.UserPassword("xxxxx", "xxxxx")
	return u.String()
}

// engineID returns the id that the daemon has created at its first start.
func engineID(path string) (string, error) {
	raw, _, err := atomicfile.Load(path, func(b []byte) error { return uuid.Validate(string(bytes.TrimSpace(b))) })
	if err == nil {
		return string(bytes.TrimSpace(raw)), nil
	}
	if err := atomicfile.SetAside(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", err
	}
	id := uuid.NewString()
	return id, atomicfile.Save(path, []byte(id+"\n"))
}

// setProxies sets the environment variables for proxies. Go's HTTP client reads them at its first
// request.
func setProxies(c *Config) error {
	for name, v := range map[string]string{"HTTP_PROXY": c.HTTPProxy, "HTTPS_PROXY": c.HTTPSProxy, "NO_PROXY": c.NoProxy} {
		if v == "" {
			continue
		}
		if err := os.Setenv(name, v); err != nil {
			return err
		}
	}
	return nil
}
