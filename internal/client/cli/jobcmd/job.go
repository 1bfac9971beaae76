// Package jobcmd has `skep job`: the runs and schedules of jobs.
package jobcmd

import (
	"context"
	"fmt"
	"io"
	"net/url"
	"slices"
	"time"

	dockercli "github.com/docker/cli/cli"
	"github.com/docker/cli/cli/command"
	"github.com/moby/moby/api/types/swarm"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/api/rawapi"
	"github.com/skep-dev/skep/internal/client/cli/dockerlib"
	"github.com/skep-dev/skep/internal/client/display"
	"github.com/skep-dev/skep/internal/client/loglines"
	"github.com/skep-dev/skep/internal/client/stack"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// Command returns `skep job`, a group that docker does not have.
func Command(docker command.Cli) *cobra.Command {
	cmd := dockerlib.Group(docker, &cobra.Command{
		Use: "job", Short: "Manage jobs and scheduled services",
		Annotations: map[string]string{"swarm": "manager"},
	})
	subcommand := func(use, short, long string, run func(ctx context.Context, docker command.Cli, name string) error) *cobra.Command {
		return &cobra.Command{
			Use: use + " JOB", Short: short, Long: long, Args: dockercli.ExactArgs(1),
			RunE: func(cmd *cobra.Command, args []string) error { return run(cmd.Context(), docker, args[0]) },
		}
	}
	var detach, quiet, replace bool
	start := subcommand("run [OPTIONS]", "Run a job now", "Run a job now, regardless of its schedule, and wait until it has ended. If another run\n"+
		"is in progress, the job's --schedule-overlap applies; by default no second run is started.\n\n"+
		"The exit code is 1 if the run fails, has no node for 30 seconds, or fails three times\nwithout a limit on retries.",
		func(ctx context.Context, docker command.Cli, name string) error {
			return runJob(ctx, docker, name, detach, quiet, replace)
		})
	start.Flags().BoolVarP(&detach, "detach", "d", false, "Exit immediately instead of waiting for the job to end")
	start.Flags().BoolVarP(&quiet, "quiet", "q", false, "Suppress progress output")
	start.Flags().BoolVar(&replace, "replace", false, "Stop a run in progress instead of refusing to start")
	dockerlib.Add(cmd, listCommand(docker), historyCommand(docker), start,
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
	return cmd
}

func listCommand(docker command.Cli) *cobra.Command {
	cmd := &cobra.Command{Use: "ls [OPTIONS]", Aliases: []string{"list"}, Short: "List jobs with their last and next run", Args: dockercli.NoArgs}
	asJSON := display.FormatFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		var all []job
		if err := rawapi.GetJSON(cmd.Context(), docker.Client(), "/skep/jobs", &all); err != nil {
			return err
		} else if *asJSON {
			return display.JSONLines(docker.Out(), all)
		}
		printJobs(docker.Out(), all, time.Now())
		return nil
	}
	return cmd
}

func historyCommand(docker command.Cli) *cobra.Command {
	cmd := &cobra.Command{
		Use: "history [OPTIONS] JOB", Short: "Show the runs of a job", Args: dockercli.ExactArgs(1),
		Long: "Show the runs of a job that are still in the task history: when they started, how long they took, how they\n" +
			"ended and the last line that they wrote. `skep service logs` shows the rest.",
	}
	asJSON := display.FormatFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		j, err := getJob(cmd.Context(), docker, args[0])
		if err != nil {
			return err
		}
		for i := range j.Runs {
			j.Runs[i].LastLine = loglines.Last(cmd.Context(), docker.Client(), j.Runs[i].Task)
		}
		if *asJSON {
			return display.JSONLines(docker.Out(), j.history())
		}
		printRuns(docker.Out(), j.history(), time.Now())
		return nil
	}
	return cmd
}

// job and run are parts of the API's answers.
type job struct {
	Name, Schedule string
	Paused         bool
	Exclusive      bool
	Next           time.Time `json:",omitzero"`
	Skips          []cluster.Skip
	Runs           []run
}

type run struct {
	Number         uint64
	Started, Ended time.Time `json:",omitzero"`
	State          string
	ExitCode       int
	Err, Task      string

	LastLine string `json:",omitempty"` // of its output; the API does not have it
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
	err = rawapi.GetJSON(ctx, docker.Client(), "/skep/jobs/"+url.PathEscape(name), &j)
	return j, err
}

func printJobs(out io.Writer, all []job, now time.Time) {
	w := display.Table(out, "NAME\tSCHEDULE\tLAST RUN\tRESULT\tNEXT RUN")
	defer w.Flush()
	for _, j := range all {
		last, result, next := "", "", ""
		if len(j.Runs) > 0 {
			last, result = display.Ago(j.Runs[0].Started, now), j.Runs[0].result()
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
	w := display.Table(out, "STARTED\tTOOK\tRESULT\tLAST LINE")
	defer w.Flush()
	for _, r := range runs {
		end := r.Ended
		if end.IsZero() {
			end = now
		}
		took := display.Duration(max(0, end.Sub(r.Started)))
		if r.State == skipped {
			took = ""
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\n", r.Started.Local().Format("2006-01-02 15:04:05"), took, r.result(), r.LastLine)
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
	return word + ": " + display.Cell(r.Err)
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
	err = stack.UpdateService(ctx, docker.Client(), name, func(spec *swarm.ServiceSpec) {
		delete(spec.Labels, labels.SchedulePaused)
		if paused {
			spec.Labels[labels.SchedulePaused] = "true"
		}
	})
	return err
}
