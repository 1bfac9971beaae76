package builder

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"

	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/opts"
	"github.com/moby/buildkit/client"
	"github.com/moby/moby/api/types/registry"
	"github.com/tonistiigi/fsutil"
	"github.com/tonistiigi/fsutil/types"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
)

// BuildSealed is Build for a sealed stack: it sends the context and the Dockerfile, and the daemon forms the build.
func (ForStacks) BuildSealed(ctx context.Context, docker command.Cli, stack string, b *compose.Build, node string, quiet bool) (string, error) {
	req, err := sealedRequest(docker, b)
	if err != nil {
		return "", err
	}
	files, err := contextFiles(b)
	if err != nil {
		return "", err
	}
	r, w := io.Pipe()
	defer r.Close()
	unreadable := make(chan error, 1)
	go func() {
		out := bufio.NewWriterSize(w, 64<<10)
		err := json.NewEncoder(out).Encode(req)
		if err == nil {
			err = fsutil.WriteTar(ctx, files, out)
		}
		if err == nil {
			err = out.Flush()
		} else if !errors.Is(err, io.ErrClosedPipe) {
			unreadable <- err
		}
		w.CloseWithError(err)
	}()
	header := http.Header{}
	if node != "" {
		header.Set(skepapi.BuildNodeHeader, node)
	}
	answer, err := rawapi.DoWithHeader(ctx, docker.Client(), http.MethodPost, "/skep/stacks/"+stack+"/build", nil, header, r)
	if err != nil && len(unreadable) > 0 {
		return "", fmt.Errorf("the context of its build: %w", <-unreadable)
	} else if err != nil {
		return "", err
	}
	defer answer.Close()
	return followSealed(ctx, docker, answer, quiet)
}

// sealedRequest returns the options of a build. It reads its secrets.
func sealedRequest(docker command.Cli, b *compose.Build) (skepapi.BuildRequest, error) {
	req := skepapi.BuildRequest{
		Dockerfile: b.Inline, Target: b.Target, NoCache: b.NoCache, Pull: b.Pull, Labels: opts.ConvertKVStringsToMap(b.Labels),
		Args: map[string]string{}, Secrets: map[string][]byte{}, Auth: map[string]registry.AuthConfig{},
	}
	if b.Inline == "" {
		text, err := os.ReadFile(cmp.Or(b.Dockerfile, defaultDockerfile(b.Context)))
		if err != nil {
			return req, err
		}
		req.Dockerfile = string(text)
	}
	for name, value := range docker.ConfigFile().ParseProxyConfig(docker.Client().DaemonHost(), opts.ConvertKVStringsToMapWithNil(b.Args)) {
		if value != nil {
			req.Args[name] = *value
		}
	}
	for id, read := range b.Secrets {
		var err error
		if req.Secrets[id], err = read(); err != nil {
			return req, err
		}
	}
	logins, err := docker.ConfigFile().GetAllCredentials()
	if err != nil { // public images need none
		fmt.Fprintf(docker.Err(), "The build has no registry logins: %v\n", err)
	}
	for host, a := range logins {
		req.Auth[host] = registry.AuthConfig{
			Username: a.Username, Password: a.Password, Auth: a.Auth, IdentityToken: a.IdentityToken, RegistryToken: a.RegistryToken,
		}
	}
	return req, nil
}

// ignorePatterns returns the patterns of the .dockerignore that applies to a build, and the build's own.
func ignorePatterns(b *compose.Build) ([]string, error) {
	files := []string{cmp.Or(b.Dockerfile, defaultDockerfile(b.Context)) + ".dockerignore", filepath.Join(b.Context, ".dockerignore")}
	if b.Inline != "" {
		files = files[1:]
	}

	patterns, err := readIgnored(files...)
	if b.Excludes != nil {
		patterns = append(patterns, b.Excludes()...)
	}

	return patterns, err
}

// contextFiles returns the files, directories and links of a build's context that are not ignored.
func contextFiles(b *compose.Build) (fsutil.FS, error) {
	all, err := directory(b.Context)
	if err != nil {
		return nil, fmt.Errorf("the context of its build: %w", err)
	}
	ignored, err := ignorePatterns(b)
	if err != nil {
		return nil, err
	}
	files, err := fsutil.NewFilterFS(all, &fsutil.FilterOpt{ExcludePatterns: ignored, Map: func(path string, s *types.Stat) fsutil.MapResult {
		s.Xattrs = nil
		if info, err := os.Lstat(filepath.Join(b.Context, path)); err == nil && info.Mode()&(fs.ModeSocket|fs.ModeNamedPipe|fs.ModeDevice) != 0 {
			return fsutil.MapResultExclude
		}
		return fsutil.MapResultKeep
	}})
	return fsutil.WithHardlinkReset(files), err
}

// followSealed shows the progress of a build, and returns the digest of its result.
func followSealed(ctx context.Context, docker command.Cli, answer io.Reader, quiet bool) (string, error) {
	display, err := (&buildOptions{progress: defaultProgress(), quiet: quiet}).display(docker)
	if err != nil {
		return "", err
	}
	statuses, shown := make(chan *client.SolveStatus), make(chan struct{})
	go func() {
		defer close(shown)
		if warnings, _ := display.UpdateFrom(context.WithoutCancel(ctx), statuses); !quiet {
			printWarnings(docker.Err(), warnings)
		}
		for range statuses { // the display has failed; the build continues
		}
	}()
	defer func() { close(statuses); <-shown }()
	lines := bufio.NewScanner(answer)
	lines.Buffer(nil, skepapi.MaxBuildRequest)
	for lines.Scan() {
		var m skepapi.BuildMessage
		var status client.SolveStatus
		switch err := json.Unmarshal(lines.Bytes(), &m); {
		case err != nil:
			return "", fmt.Errorf("the daemon's answer: %w", err)
		case m.Error != "":
			return "", errors.New(sanitize.Text(m.Error))
		case m.Image != "":
			return m.Image, nil
		case json.Unmarshal(m.Status, &status) == nil:
			statuses <- &status
		}
	}
	if ctx.Err() != nil {
		return "", fmt.Errorf("the build was interrupted, and the stack was not changed%.0w", context.Cause(ctx)) // the cause only sets the exit code
	}
	return "", fmt.Errorf("the connection was lost during the build: %w", cmp.Or(lines.Err(), io.ErrUnexpectedEOF))
}
