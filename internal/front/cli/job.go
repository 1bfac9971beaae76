package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/url"
	"slices"
	"strings"
	"text/tabwriter"
	"time"
	"unicode"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/pkg/stdcopy"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// jobCommand returns `skep job`, a group that docker does not have.
func jobCommand(docker command.Cli) *cobra.Command {
	cmd := &cobra.Command{
		Use: "job", Short: "Manage jobs and scheduled services",
		Args: dockercli.NoArgs, RunE: command.ShowHelp(docker.Err()),
		Annotations: map[string]string{"swarm": "manager"}, DisableFlagsInUseLine: true,
	}
	subcommand := func(use, short, long string, run func(ctx context.Context, docker command.Cli, name string) error) *cobra.Command {
		return &cobra.Command{
			Use: use + " JOB", Short: short, Long: long, Args: dockercli.ExactArgs(1),
			RunE: func(cmd *cobra.Command, args []string) error { return run(cmd.Context(), docker, args[0]) },
		}
	}
	var detach, quiet bool
	start := subcommand("run [OPTIONS]", "Run a job now", "Run a job now, regardless of its schedule, and wait until it has ended. If another run\n"+
		"is in progress, the job's --schedule-overlap applies; by default no second run is started.\n\n"+
		"The exit code is 1 if the run fails, has no node for 30 seconds, or fails three times\nwithout a limit on retries.",
		func(ctx context.Context, docker command.Cli, name string) error {
			return runJob(ctx, docker, name, detach, quiet)
		})
	start.Flags().BoolVarP(&detach, "detach", "d", false, "Exit immediately instead of waiting for the job to end")
	start.Flags().BoolVarP(&quiet, "quiet", "q", false, "Suppress progress output")
	cmd.AddCommand(
		&cobra.Command{
			Use: "ls", Aliases: []string{"list"}, Short: "List jobs with their last and next run", Args: dockercli.NoArgs,
			RunE: func(cmd *cobra.Command, _ []string) error {
				var all []job
				if err := getJSON(cmd.Context(), docker, "/skep/jobs", &all); err != nil {
					return err
				}
				printJobs(docker.Out(), all, time.Now())
				return nil
			},
		},
		subcommand("history", "Show the runs of a job",
			"Show the runs of a job that are still in the task history: when they started, how long they took, how they\nended and the last line that they wrote. `skep service logs` shows the rest.",
			func(ctx context.Context, docker command.Cli, name string) error {
				j, err := getJob(ctx, docker, name)
				if err != nil {
					return err
				}
				for i := range j.Runs {
					j.Runs[i].line = lastLine(ctx, docker.Client(), j.Runs[i].Task)
				}
				printRuns(docker.Out(), j.history(), time.Now())
				return nil
			}),
		start,
		subcommand("pause", "Pause the schedule of a job", "Skip scheduled runs until `skep job resume`. A run in progress "+
			"continues,\nbut is not retried if it has no limit on retries.",
			func(ctx context.Context, docker command.Cli, name string) error {
				return pause(ctx, docker, name, true)
			}),
		subcommand("resume", "Resume the schedule of a job", "Resume a paused schedule. Skipped runs are not started afterwards.",
			func(ctx context.Context, docker command.Cli, name string) error {
				return pause(ctx, docker, name, false)
			}),
	)
	for _, c := range cmd.Commands() {
		c.DisableFlagsInUseLine, c.ValidArgsFunction = true, cobra.NoFileCompletions
	}
	return cmd
}

// job and run are parts of the API's answers.
type job struct {
	Name, Schedule string
	Paused         bool
	Exclusive      bool
	Next           time.Time
	Skips          []cluster.Skip
	Runs           []run
}

type run struct {
	Number         uint64
	Started, Ended time.Time
	State          string
	ExitCode       int
	Err, Task      string

	line string // the last one of its output
}

// skipped is the state of a time of the schedule without a run.
const skipped = "skipped"

// history returns the runs and the skipped times, the newest first.
func (j job) history() []run {
	all := slices.Clone(j.Runs)
	for _, s := range j.Skips {
		all = append(all, run{Started: s.At, State: skipped, Err: s.Reason})
	}
	slices.SortStableFunc(all, func(a, b run) int { return b.Started.Compare(a.Started) })
	return all
}

func getJob(ctx context.Context, docker command.Cli, name string) (j job, err error) {
	err = getJSON(ctx, docker, "/skep/jobs/"+url.PathEscape(name), &j)
	return j, err
}

// maxJobs is the maximum size of an answer about jobs.
const maxJobs = 64 << 20

func getJSON(ctx context.Context, docker command.Cli, path string, to any) error {
	body, err := call(ctx, docker, "GET", path, nil, nil)
	if err != nil {
		return err
	}
	defer body.Close()
	if err := json.NewDecoder(io.LimitReader(body, maxJobs)).Decode(to); err != nil {
		return fmt.Errorf("the daemon's answer: %w", err)
	}
	return nil
}

func printJobs(out io.Writer, all []job, now time.Time) {
	w := tabwriter.NewWriter(out, 0, 0, 3, ' ', 0)
	defer w.Flush()
	fmt.Fprintln(w, "NAME\tSCHEDULE\tLAST RUN\tRESULT\tNEXT RUN")
	for _, j := range all {
		last, result, next := "", "", ""
		if len(j.Runs) > 0 {
			last, result = ago(j.Runs[0].Started, now), j.Runs[0].result()
		}
		switch {
		case j.Paused:
			next = "paused"
		case !j.Next.IsZero():
			next = j.Next.Local().Format("2006-01-02 15:04 MST")
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\n", j.Name, j.Schedule, last, result, next)
	}
}

func printRuns(out io.Writer, runs []run, now time.Time) {
	w := tabwriter.NewWriter(out, 0, 0, 3, ' ', 0)
	defer w.Flush()
	fmt.Fprintln(w, "STARTED\tTOOK\tRESULT\tLAST LINE")
	for _, r := range runs {
		end := r.Ended
		if end.IsZero() {
			end = now
		}
		took := short(max(0, end.Sub(r.Started)))
		if r.State == skipped {
			took = ""
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\n", r.Started.Local().Format("2006-01-02 15:04:05"), took, r.result(), r.line)
	}
}

func (r run) result() string {
	word := r.State
	switch {
	case r.Err == "":
		return word
	case r.State == string(swarm.TaskStatePending):
		word = "waiting"
	case r.State == string(swarm.TaskStateRunning):
		word = "retrying"
	}
	if r.ExitCode != 0 {
		return fmt.Sprintf("%s (exit %d)", word, r.ExitCode)
	}
	return word + ": " + oneLine(r.Err)
}

func ago(t, now time.Time) string { return short(max(0, now.Sub(t)).Truncate(time.Second)) + " ago" }

// lastLine returns the last line that a task wrote, or "" if it cannot be read.
func lastLine(ctx context.Context, api client.APIClient, task string) string {
	if task == "" {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	logs, err := api.TaskLogs(ctx, task, client.TaskLogsOptions{ShowStdout: true, ShowStderr: true, Tail: "1"})
	if err != nil {
		return ""
	}
	defer logs.Close()
	raw, err := io.ReadAll(io.LimitReader(logs, 64<<10))
	if err != nil {
		return ""
	}
	var text bytes.Buffer
	// The output of a task with a TTY has no frames, so its first byte is no stream type, and it is used as it is. Any
	// other error, such as an error frame, means that the log cannot be read.
	if _, err := stdcopy.StdCopy(&text, &text, bytes.NewReader(raw)); err != nil && raw[0] > byte(stdcopy.Systemerr) {
		text.Reset()
		text.Write(raw)
	}
	lines := strings.Split(strings.TrimRight(text.String(), "\r\n"), "\n")
	return oneLine(lines[len(lines)-1])
}

// oneLine shortens a text from a task for a table, and removes control characters.
func oneLine(s string) string {
	const maxRunes = 80
	s = strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return -1
		}
		return r
	}, s)
	if r := []rune(s); len(r) > maxRunes {
		return string(r[:maxRunes-1]) + "…"
	}
	return s
}

// pause pauses the schedule of a job, or resumes it if paused is false.
func pause(ctx context.Context, docker command.Cli, name string, paused bool) error {
	j, err := getJob(ctx, docker, name)
	if err != nil {
		return err
	}
	if j.Schedule == "" {
		return fmt.Errorf("job %s has no schedule", name)
	}
	_, err = updateService(ctx, docker, name, func(spec *swarm.ServiceSpec) {
		delete(spec.Labels, labels.SchedulePaused)
		if paused {
			spec.Labels[labels.SchedulePaused] = "true"
		}
	})
	return err
}

// updateService changes the spec of a service and returns its id.
func updateService(ctx context.Context, docker command.Cli, name string, change func(*swarm.ServiceSpec)) (string, error) {
	api := docker.Client()
	s, err := api.ServiceInspect(ctx, name, client.ServiceInspectOptions{})
	if err != nil {
		return "", err
	}
	spec := s.Service.Spec
	if spec.Labels == nil {
		spec.Labels = map[string]string{}
	}
	change(&spec)
	_, err = api.ServiceUpdate(ctx, s.Service.ID, client.ServiceUpdateOptions{Version: s.Service.Version, Spec: spec})
	return s.Service.ID, err
}
