package survey

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/moby/patternmatcher"
)

// maxIgnoreFile limits what is read of a .gitignore.
const maxIgnoreFile = 1 << 20

// IsIgnored reports whether git ignores a file. Outside a repository, the .gitignore beside the file decides.
func IsIgnored(ctx context.Context, file string) bool {
	dir, name := filepath.Split(file)

	err := exec.CommandContext(ctx, "git", "-C", dir, "-c", "core.fsmonitor=false", "check-ignore", "-q", "--", name).Run()
	if exit, is := errors.AsType[*exec.ExitError](err); err == nil || is && exit.ExitCode() == 1 {
		return err == nil
	}

	ignored, _ := patternmatcher.MatchesOrParentMatches(name, ownPatterns(dir)) // an invalid pattern ignores nothing
	return ignored
}

// IgnoredPatterns returns patterns of a .dockerignore for what git ignores in a folder, apart from what known has. Outside a
// repository, and in a folder that is ignored as a whole, they follow from the folder's .gitignore.
func IgnoredPatterns(ctx context.Context, dir string, known []string) (patterns []string) {
	out, err := exec.CommandContext(ctx, "git", "-C", dir, "-c", "core.fsmonitor=false",
		"ls-files", "-z", "--others", "--ignored", "--exclude-standard", "--directory").Output()
	if err != nil || strings.HasPrefix(string(out), "./\x00") {
		return ownPatterns(dir)
	}

	matcher, _ := patternmatcher.New(known) // they are constants
	for name := range strings.SplitSeq(string(out), "\x00") {
		name = strings.TrimSuffix(name, "/")
		if isKnown, _ := matcher.MatchesOrParentMatches(name); name != "" && !isKnown {
			patterns = append(patterns, strings.ReplaceAll(name, "[", "[[]"))
		}
	}

	return patterns
}

// ownPatterns converts the .gitignore of a folder to the patterns of a .dockerignore.
func ownPatterns(dir string) (patterns []string) {
	file := filepath.Join(dir, ".gitignore")
	if info, err := os.Stat(file); err != nil || !info.Mode().IsRegular() || info.Size() > maxIgnoreFile {
		return nil
	}

	text, _ := os.ReadFile(file) // git skips one that it cannot read too
	for line := range strings.Lines(strings.TrimPrefix(string(text), "\ufeff")) {
		line = strings.TrimSuffix(strings.TrimSpace(line), "/")
		pattern, isException := strings.CutPrefix(line, "!")
		if _, err := filepath.Match(pattern, ""); err != nil || pattern == "" || line[0] == '#' {
			continue
		}

		if !strings.Contains(pattern, "/") {
			pattern = "**/" + pattern
		}
		if pattern = strings.TrimPrefix(pattern, "/"); isException {
			pattern = "!" + pattern
		}
		patterns = append(patterns, pattern)
	}

	return patterns
}
