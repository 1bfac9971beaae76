// Package stackjob is the program in the container that deploys a commit or removes an expired stack. It reads a
// cluster.StackJob from its standard input, and writes cluster.JobReport to its standard output and its log to stderr.
package stackjob

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"strings"
	"syscall"
	"time"

	"github.com/docker/cli/cli/command"
	"github.com/docker/cli/cli/flags"
	"github.com/sirupsen/logrus"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/client/stack"
	"github.com/skep-dev/skep/internal/client/stack/compose/reader"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/git"
	"github.com/skep-dev/skep/internal/git/checkout"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/specs/route"
)

const (
	// Program is the name under which skep runs Main.
	Program = "skep-stack-job"
	// Socket is where the container has the API.
	Socket = root + socket

	// root becomes the root directory before a Compose file is read. The other paths are below it.
	root, socket, repository = "/job", "/api.sock", "/repository"

	cloneTime = 10 * time.Minute
)

// Main runs a job and returns the exit code.
func Main(builder stack.Builder) int {
	var job cluster.StackJob
	var report cluster.JobReport
	out, log := json.NewEncoder(os.Stdout), &sanitize.Redactor{Out: os.Stderr}
	err := json.NewDecoder(os.Stdin).Decode(&job)
	if err == nil {
		err = run(context.Background(), builder, job, &report, out, log)
	}
	if report.Ended = true; err != nil {
		err = errors.New(sanitize.WithoutRPC(err.Error()))
		fmt.Fprintln(log, err)
		report.Err = sanitize.Cut(log.Redact(stack.Message(err)), 8000)
	}
	if redactObstacles(&report, log); out.Encode(report) != nil || err != nil {
		return 1
	}
	return 0
}

// redactObstacles removes the stack's values from the obstacles of a report, and limits their number and length.
func redactObstacles(report *cluster.JobReport, log *sanitize.Redactor) {
	const maxTextBytes = 2000
	redact := func(all []cluster.Obstacle) []cluster.Obstacle {
		all = all[:min(len(all), cluster.MaxObstacles)]
		for i := range all {
			all[i].Text = sanitize.Cut(log.Redact(all[i].Text), maxTextBytes)
		}
		return all
	}
	report.Obstacles = redact(report.Obstacles)
	for i, o := range report.Obstacles {
		if o.Needs == cluster.NeedsPort { // the port may be a variable's value, and other roles than admin see runs
			report.Obstacles[i].Subject, report.Obstacles[i].Target = log.Redact(o.Subject), 0
		}
	}
	if report.Survey != nil {
		report.Survey.Obstacles = redact(report.Survey.Obstacles)
	}
}

func run(ctx context.Context, builder stack.Builder, job cluster.StackJob, report *cluster.JobReport, out *json.Encoder,
	log *sanitize.Redactor,
) error {
	for _, dir := range []string{"/tmp", root + "/tmp", root + "/dev", root + repository} {
		if err := os.MkdirAll(dir, 0o755); err != nil {
			return err
		}
	}
	missing := map[string]string{}
	if !job.Remove {
		if err := cmp.Or(clone(ctx, &job, report, missing), out.Encode(report)); report.Moved {
			return nil
		} else if err != nil {
			return err
		}
	}
	// From here on, no path or link in a Compose file leads to /proc, the host's files or the daemon's variables.
	os.Clearenv()
	err := cmp.Or(syscall.Chroot(root), os.Chdir(repository), os.WriteFile(os.DevNull, nil, 0o644), os.Setenv("HOME", "/home"))
	if err != nil {
		return err
	}
	docker, err := command.NewDockerCli(command.WithCombinedStreams(log))
	if err != nil {
		return err
	} else if err := docker.Initialize(&flags.ClientOptions{Hosts: []string{"unix://" + socket}}); err != nil {
		return err
	}
	logrus.SetOutput(io.Discard) // the parser of env files quotes parts of values in its warnings
	j := stack.Job{StackJob: job, Docker: docker, Read: redactingReader(log, repository), Builder: builder, Report: report, Missing: missing}
	if job.Remove {
		return j.RemoveStack(ctx)
	} else if job.SurveyOnly {
		return j.Survey(ctx)
	}
	return j.Deploy(ctx)
}

// redactingReader returns a reader that first tells log to redact the stack's values. Roles that may not see the values
// can read the log.
func redactingReader(log *sanitize.Redactor, dir string) stack.Reader {
	return func(ctx context.Context, stackName string, src compose.Source) (compose.Files, error) {
		reader.EachValue(src.Stored, dir, func(name, value string) {
			if !strings.Contains(stackName, value) { // redacting a part of the stack's name would reveal the value
				log.Add(name, value)
			}
		})
		for _, host := range []string{src.Stored.DefaultHost, src.Stored.Site.HostName} { // host names are public
			if host != "" {
				log.Keep(host)
			}
		}
		files, err := reader.Read(ctx, stackName, src)
		if err != nil {
			return nil, err
		}
		return loggedFiles{files, log}, nil
	}
}

// loggedFiles keeps the names of services readable in a log, with the words that a deploy prints before them. They are
// keys of the files, in which no variable is replaced.
type loggedFiles struct {
	compose.Files
	log *sanitize.Redactor
}

// Stack implements compose.Files. It exempts the phrases that a deploy prints from redaction. Otherwise a value that is a
// part of such a known phrase could be guessed from the gap that it leaves.
func (f loggedFiles) Stack(name string) (*compose.Stack, error) {
	want, err := f.Files.Stack(name)
	if err != nil {
		return nil, err
	}
	f.log.Keep(fmt.Sprintf("Stack %s serves: %d service", name, len(want.Services)))
	f.log.Keep("Creating network " + name + "_default")
	for _, words := range []string{"stack ", "Stack ", "stack seal ", "stack set ", "stack accept ", "stack rollback --data "} {
		f.log.Keep(words + name)
	}
	for _, kind := range []string{"service", "network", "secret", "config", "volume"} {
		f.log.Keep(kind + " " + name + "_")
	}
	for _, s := range want.Services {
		hosts := route.Parse(s.Spec.Name, s.Spec.Labels).Hosts()
		for _, phrase := range append(hosts, s.Spec.Name, "service "+s.Spec.Name, "Building "+s.Name+" on ") {
			f.log.Keep(phrase)
		}
	}
	return want, nil
}

// clone checks the commit out, and fills missing; see stack.Job. An empty commit makes the job a rebuild, since that is
// all it can be meant for.
func clone(ctx context.Context, job *cluster.StackJob, report *cluster.JobReport, missing map[string]string) error {
	ctx, cancel := context.WithTimeoutCause(ctx, cloneTime, fmt.Errorf("it did not end within %.0f minutes", cloneTime.Minutes()))
	defer cancel()
	remote, err := git.NewRemote(job.Access)
	if err != nil {
		return err
	}
	fmt.Fprintf(os.Stderr, "Cloning commit %.7s of %s\n", job.Commit, job.Branch)
	limits := checkout.Limits{Bytes: 1 << 30, Entries: 200_000, Submodules: 100}
	var c checkout.Commit
	if job.Ref == "" {
		c, err = checkout.Branch(ctx, remote, job.Branch, job.Commit, root+repository, limits)
	} else {
		c, err = checkout.Exact(ctx, remote, job.Branch, job.Ref, job.Commit, root+repository, limits)
	}
	for file, reason := range c.Missing {
		missing[path.Join(repository, file)] = reason
	}
	job.Rebuild = job.Rebuild || c.Empty
	report.Author, report.Subject = sanitize.Cut(c.Author, 1000), sanitize.Cut(c.Subject, 1000)
	report.Moved, report.Unreachable = errors.Is(err, checkout.ErrMoved), errors.Is(err, checkout.ErrDownload)
	if err != nil {
		return fmt.Errorf("clone: %w", err)
	}
	return nil
}
