package builder

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/moby/buildkit/client"
	"github.com/moby/buildkit/session/upload/uploadprovider"
	"github.com/moby/patternmatcher"
	"github.com/moby/patternmatcher/ignorefile"
	"github.com/tonistiigi/fsutil"

	"github.com/skep-dev/skep/internal/api/filebatch"
)

// remoteContext matches contexts that the daemon downloads.
var remoteContext = regexp.MustCompile(`^(https?://|git://|git@|ssh://|github\.com/)`)

// addContext adds the context: a directory, standard input (an archive or only a Dockerfile), or a URL. cleanup
// removes its temporary files.
func (o *buildOptions) addContext(opt *client.SolveOpt, stdin io.ReadCloser, from string) (cleanup func(), err error) {
	cleanup = func() {}
	opt.LocalMounts = map[string]fsutil.FS{}
	if err := o.addNamed(opt); err != nil {
		return cleanup, err
	}
	switch {
	case from == "-" && o.file == "-":
		return cleanup, errors.New("invalid argument: can't use stdin for both build context and dockerfile")
	case from == "-":
		up := uploadprovider.New()
		opt.FrontendAttrs["context"] = up.Add(stdin)
		opt.Session = append(opt.Session, up)
		if o.file != "" {
			opt.FrontendAttrs["filename"] = o.file
		}
		return cleanup, nil
	case remoteContext.MatchString(from):
		opt.FrontendAttrs["context"] = from
		if o.file != "" {
			opt.FrontendAttrs["filename"] = o.file
		}
		return cleanup, nil
	}
	if opt.LocalMounts["context"], err = directory(from); err != nil {
		return cleanup, fmt.Errorf("unable to prepare context: %w", err)
	}
	if dir, is := opt.LocalMounts["context"].(filebatch.Directory); is && len(o.excludes) > 0 {
		if dir.FS, err = fsutil.NewFilterFS(dir.FS, &fsutil.FilterOpt{ExcludePatterns: o.excludes}); err != nil {
			return cleanup, err
		}
		opt.LocalMounts["context"] = dir
	}
	if opt.SharedKey, err = keyOf(from); err != nil {
		return cleanup, err
	}
	file := o.file
	if file == "-" {
		dir, err := os.MkdirTemp("", "skep-dockerfile-")
		if err != nil {
			return cleanup, err
		}
		cleanup = func() { os.RemoveAll(dir) }
		file = filepath.Join(dir, "Dockerfile")
		text, err := io.ReadAll(stdin)
		if err != nil {
			return cleanup, err
		}
		if err := os.WriteFile(file, text, 0o600); err != nil {
			return cleanup, err
		}
	}
	if file == "" {
		file = defaultDockerfile(from)
	}
	if _, err := os.Stat(file); err != nil {
		return cleanup, fmt.Errorf("failed to read dockerfile: %w", err)
	}
	if _, err := readIgnored(file+".dockerignore", filepath.Join(from, ".dockerignore")); err != nil {
		return cleanup, err
	}
	opt.FrontendAttrs["filename"] = filepath.Base(file)
	opt.LocalMounts["dockerfile"], err = directory(filepath.Dir(file))
	return cleanup, err
}

// defaultDockerfile returns the name of the Dockerfile in a directory, which may be in lower case.
func defaultDockerfile(dir string) string {
	file, lower := filepath.Join(dir, "Dockerfile"), filepath.Join(dir, "dockerfile")
	if _, err := os.Stat(file); errors.Is(err, fs.ErrNotExist) {
		if _, err := os.Stat(lower); err == nil {
			return lower
		}
	}
	return file
}

// readIgnored returns the patterns in the first of the ignore files that exists.
func readIgnored(files ...string) ([]string, error) {
	for _, file := range files {
		text, err := os.ReadFile(file)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return nil, err
		}
		return parseIgnored(file, string(text))
	}
	return nil, nil
}

// parseIgnored returns the patterns of an ignore file. It refuses text that BuildKit would misread, or refuse without
// naming the line.
func parseIgnored(file, text string) (all []string, err error) {
	if strings.Contains(text, "\x00") {
		return nil, fmt.Errorf("%s is in UTF-16 or is not a text file: save it as UTF-8", file)
	}
	for i, line := range strings.Split(text, "\n") {
		if strings.Contains(strings.TrimSpace(line), "\r") {
			return nil, fmt.Errorf("%s has CR line ends: save it with LF or CRLF", file)
		}
		patterns, err := ignorefile.ReadAll(strings.NewReader(line))
		if err == nil {
			_, err = patternmatcher.New(patterns)
		}
		if err != nil {
			return nil, fmt.Errorf("%s, line %d: %q: %w", file, i+1, line, err)
		}
		all = append(all, patterns...)
	}
	return all, nil
}

// addNamed adds the contexts of --build-context.
func (o *buildOptions) addNamed(opt *client.SolveOpt) (err error) {
	for _, c := range o.contexts {
		name, from, ok := strings.Cut(c, "=")
		if !ok || name == "" || from == "" {
			return fmt.Errorf("invalid context value: %s, expected key=value", c)
		}
		if remoteContext.MatchString(from) || strings.HasPrefix(from, "docker-image://") {
			opt.FrontendAttrs["context:"+name] = from
			continue
		}
		if opt.LocalMounts[name], err = directory(from); err != nil {
			return fmt.Errorf("build context %s: %w", name, err)
		}
		if _, err := readIgnored(filepath.Join(from, ".dockerignore")); err != nil {
			return err
		}
		opt.FrontendAttrs["context:"+name] = "local:" + name
	}
	return nil
}

// keyOf returns a key for the files of a context. The daemon keeps the files of each key, so that only
// changes are sent.
func keyOf(dir string) (string, error) {
	host, err := os.Hostname()
	if err != nil {
		return "", err
	}
	dir, err = filepath.Abs(dir)
	return host + ":" + dir, err
}

func directory(path string) (fsutil.FS, error) {
	st, err := os.Stat(path)
	if err != nil {
		return nil, fmt.Errorf("path %q not found", path)
	}
	if !st.IsDir() {
		return nil, fmt.Errorf("path %q is not a directory", path)
	}
	dir, err := fsutil.NewFS(path)
	return filebatch.Directory{FS: dir, Root: path}, err
}
