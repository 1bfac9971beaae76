package machines

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/apiserver/access"
	"github.com/skep-dev/skep/internal/apiserver/access/listeners"
	"github.com/skep-dev/skep/internal/client/stack"
	"github.com/skep-dev/skep/internal/client/stack/compose/reader"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/daemon/swarmapi"
	"github.com/skep-dev/skep/internal/git"
	"github.com/skep-dev/skep/internal/limit/inbound"
	"github.com/skep-dev/skep/internal/limit/poll"
)

// Repository stands for a git repository whose commits have no folders. It is a folder with a subfolder for
// each commit, and a file with the branches and tags.
type Repository struct {
	URL string
	// Branches get each commit too.
	Branches []string

	t       *testing.T
	refs    git.Branches
	commits int
}

const forgeURL = "https://127.9.0.1"

// NewRepository returns an empty repository.
func NewRepository(t *testing.T) *Repository {
	t.Chdir(".") // jobs change the working directory, and this restores it after the test
	return &Repository{URL: forgeURL + t.TempDir(), t: t, refs: git.Branches{Default: "main", Tags: map[string]string{}}}
}

// Push adds a commit whose only file is compose.yaml to the branch main, with tags, and returns its hash.
func (r *Repository) Push(composeText string, tags ...string) (commit string) {
	return r.PushFiles(map[string]string{"compose.yaml": composeText}, tags...)
}

// PushFiles is Push for a commit with any files, by their names.
func (r *Repository) PushFiles(files map[string]string, tags ...string) (commit string) {
	r.commits++
	commit = fmt.Sprintf("%.20x", sha256.Sum256(fmt.Append(nil, r.commits))) // 20 bytes, the length of a git hash
	r.refs.Commits = map[string]string{"main": commit}
	for _, branch := range r.Branches {
		r.refs.Commits[branch] = commit
	}
	for _, tag := range tags {
		r.refs.Tags[tag] = commit
	}
	dir := strings.TrimPrefix(r.URL, forgeURL)
	refs, err := json.Marshal(r.refs)
	err = errors.Join(err, os.Mkdir(filepath.Join(dir, commit), 0o755))
	for name, text := range files {
		err = errors.Join(err, os.WriteFile(filepath.Join(dir, commit, name), []byte(text), 0o644))
	}
	// Replace the file refs by a rename, so that listBranches never reads a part of it.
	err = errors.Join(err, os.WriteFile(filepath.Join(dir, "next"), refs, 0o644), os.Rename(filepath.Join(dir, "next"), filepath.Join(dir, "refs")))
	if err != nil {
		r.t.Fatal(err)
	}
	return commit
}

func listBranches(_ context.Context, a cluster.GitAccess) (b git.Branches, err error) {
	refs, err := os.ReadFile(filepath.Join(strings.TrimPrefix(a.URL, forgeURL), "refs"))
	return b, cmp.Or(err, json.Unmarshal(refs, &b))
}

// cloneTime is how long a job takes before it reads the files.
const cloneTime = 2 * time.Second

// runJob implements gitdeploy.RunJob with the real job, without its container and its clone.
func (d *daemon) runJob(ctx context.Context, job cluster.StackJob, log io.Writer, report func(cluster.JobReport)) error {
	if err := poll.Sleep(ctx, cloneTime); err != nil {
		return err
	}
	return withClient(d.clients, swarmapi.JobPeer(job), func(api client.APIClient) error {
		docker, err := command.NewDockerCli(command.WithCombinedStreams(log))
		if err != nil {
			return err
		}
		job.Path = filepath.Join(strings.TrimPrefix(job.Access.URL, forgeURL), job.Commit)
		j := stack.Job{StackJob: job, Docker: jobCli{docker, api}, Read: reader.Read, Report: &cluster.JobReport{Ended: true}}
		work := j.Deploy
		if job.Remove {
			work = j.RemoveStack
		} else if job.SurveyOnly {
			work = j.Survey
		}
		if err := work(ctx); ctx.Err() != nil {
			return ctx.Err()
		} else if err != nil {
			fmt.Fprintln(log, err)
			j.Report.Err = stack.Message(err)
		}
		report(*j.Report)
		return nil
	})
}

// jobCli is a command line that needs no initialization, which would write global variables.
type jobCli struct {
	command.Cli
	api client.APIClient
}

func (c jobCli) Client() client.APIClient { return c.api }

// withClient calls use with a client that reaches the API inside this process, as peer.
func withClient(group *listeners.Group, peer access.Peer, use func(client.APIClient) error) error {
	l := inbound.NewListener("deploys")
	defer group.Add(l, peer, nil).Close()
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		near, far := net.Pipe()
		return near, l.Offer(ctx, far)
	}
	api, err := client.New(client.WithDialContext(dial))
	if err != nil {
		return err
	}
	defer api.Close()
	return use(api)
}
