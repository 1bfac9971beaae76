package gitdeploy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/skepapi"
)

const (
	surveyTime = 15 * time.Minute
	// These limit a stored Survey. maxPerService is for its ports and for its host names.
	maxServices, maxPerService, maxVariables, maxExample = 100, 20, 300, 4096
	// maxObstacleBytes limits the obstacles of a run together, since the record of a stack has those of several runs.
	maxObstacleBytes = 16 << 10
)

// Draft is Follow for a new stack, whose commits are only read until a user asks for the first deploy.
func (a *API) Draft(ctx context.Context, c cluster.StackCall[skepapi.FollowRequest]) (skepapi.FollowAnswer, error) {
	return calls.Ask(ctx, a.calls, "git.draft", c, a.draft)
}

func (a *API) draft(ctx context.Context, c cluster.StackCall[skepapi.FollowRequest]) (skepapi.FollowAnswer, error) {
	return a.storeSource(ctx, c, setDraft)
}

// setDraft is setSource for a draft.
func setDraft(v store.View, s *cluster.Stack, r skepapi.FollowRequest) error {
	switch {
	case s.Follow != nil && !s.Follow.Draft:
		return errs.Conflictf("the stack %s already follows a repository", s.Name)
	case slices.ContainsFunc(v.Services(), func(x *cluster.Service) bool { return x.Spec.Labels[cluster.LabelStack] == s.Name }):
		return errs.Conflictf("the stack %s already has services", s.Name)
	}
	if err := setSource(v, s, r); err != nil {
		return err
	}
	s.Head, s.Follow.Draft, s.Follow.Survey = "", true, nil
	return nil
}

func isDraft(s *cluster.Stack) bool { return s != nil && s.Follow != nil && s.Follow.Draft }

// endDraft turns a draft into a stack whose branch the next poll deploys, and leaves other stacks alone. It changes s, which
// must be a copy of the stored record.
func endDraft(s *cluster.Stack) {
	if isDraft(s) {
		f := *s.Follow
		f.Draft, f.Survey, f.DraftRef = false, nil, ""
		s.Follow, s.Head = &f, ""
	}
}

// dropSurvey deletes the survey of a draft, so that the draft is read again after its next poll. A survey in progress goes
// on, so that frequent polls cannot keep it from ending.
func (a *API) dropSurvey(ctx context.Context, c cluster.StackCall[none]) error {
	return a.calls.Edit(ctx, func(v store.View) ([]store.Change, error) {
		s, err := followed(v, c)
		if err != nil || !isDraft(s) || s.Follow.Survey == nil {
			return nil, err
		}
		s.Follow = new(*s.Follow)
		s.Head, s.Follow.Survey = "", nil
		return []store.Change{store.Stacks.Update(s)}, nil
	})
}

// needsSurvey reports whether a stack is a draft whose head has yet to be read. s may be nil.
func needsSurvey(s *cluster.Stack) bool {
	return isDraft(s) && s.Head != "" && (s.Follow.Survey == nil || s.Follow.Survey.Commit != s.Head)
}

// survey reads the head of a draft, and stores the result or the failure. It stops as soon as the result would be stale.
func (l *Loop) survey(ctx context.Context, draft *cluster.Stack) {
	f := draft.Follow
	stale := func(s *cluster.Stack) bool {
		return !needsSurvey(s) || s.Head != draft.Head || !s.Follow.Changed.Equal(f.Changed) ||
			!reflect.DeepEqual(s.Values, draft.Values) || !reflect.DeepEqual(s.Seal, draft.Seal)
	}
	var watcher sync.WaitGroup
	defer watcher.Wait()
	untilStale, stop := context.WithCancel(ctx)
	defer stop()
	watcher.Go(func() {
		defer stop()
		_ = reconcile.Await(untilStale, l.Store, func(v store.View) (bool, error) { // it fails only when untilStale ends
			return stale(store.Stacks.Get(v, draft.Name)), nil
		}, store.KindStack)
	})
	l.awaitNodes(untilStale)
	jobCtx, cancel := context.WithTimeoutCause(untilStale, surveyTime, fmt.Errorf("it was not read within %.0f minutes", surveyTime.Minutes()))
	defer cancel()
	job := cluster.StackJob{
		Stack: draft.Name, Sealed: draft.Seal != nil, Access: f.Access(), Branch: f.Branch, Commit: draft.Head, Ref: f.DraftRef,
		Path: f.Path, AcceptedSeeds: f.AcceptedSeeds, SurveyOnly: true,
	}
	report, err := l.runJob(jobCtx, job, io.Discard, func(cluster.JobReport) {})
	if report.Moved { // wait for a poll to find the new head, which makes this survey stale, before storing a failure
		l.pollNow(draft.Name)
		reconcile.Sleep(untilStale, requestTime)
		err = errors.New("the branch has moved on")
	}
	if untilStale.Err() != nil {
		return
	} else if err != nil {
		report.Err = sanitize.WithoutRPC(err.Error())
	}
	survey := cleanSurvey(draft.Head, report)
	l.edit(ctx, draft.Name, func(_ store.View, s *cluster.Stack) []store.Change {
		if stale(s) {
			return nil
		}
		s.Follow = new(*s.Follow)
		s.Follow.Survey = survey
		return []store.Change{store.Stacks.Update(s)}
	})
}

// cleanSurvey returns the Survey to store for the report of a job, within the limits and without control characters.
func cleanSurvey(commit string, report cluster.JobReport) *cluster.Survey {
	in := cmp.Or(report.Survey, &cluster.Survey{})
	out := &cluster.Survey{
		Commit: commit, Subject: cleanLine(report.Subject, 200), FileName: cleanLine(in.FileName, maxName), Implied: in.Implied,
		Site:      cluster.StackSite{HostName: cleanLine(in.Site.HostName, maxName), Service: cleanLine(in.Site.Service, maxName), Port: in.Site.Port},
		Obstacles: cleanObstacles(in.Obstacles),
	}
	if report.Err != "" {
		out.Obstacles = cleanObstacles([]cluster.Obstacle{{Text: report.Err}})
	}
	if len(in.File) <= cluster.MaxSurveyFile {
		out.File = sanitize.Text(strings.ReplaceAll(in.File, "\r\n", "\n"))
	}
	for _, line := range first(in.Evidence, maxPerService) {
		out.Evidence = append(out.Evidence, cleanLine(line, maxName))
	}
	for _, s := range first(in.Services, maxServices) {
		hosts := s.HostNames
		s.Name, s.Image, s.Backup = cleanLine(s.Name, maxName), cleanLine(s.Image, 2*maxName), cleanLine(s.Backup, maxName)
		s.Ports, s.HostNames = first(s.Ports, maxPerService), nil
		for _, host := range first(hosts, maxPerService) {
			s.HostNames = append(s.HostNames, cleanLine(host, maxName))
		}
		out.Services = append(out.Services, s)
	}
	for _, v := range first(in.Variables, maxVariables) {
		if len(v.Example) > maxExample { // a part of it would be a wrong value
			v.Example = ""
		}
		v.Name, v.Example, v.Comment = cleanLine(v.Name, maxName), sanitize.Text(v.Example), cleanLine(v.Comment, 500)
		out.Variables = append(out.Variables, v)
	}
	return out
}

// cleanObstacles returns as many obstacles as the limits allow, shortened and without control characters.
func cleanObstacles(all []cluster.Obstacle) (out []cluster.Obstacle) {
	room := maxObstacleBytes
	for _, o := range first(all, cluster.MaxObstacles) {
		o.Text, o.Needs = sanitize.Shorten(sanitize.Text(o.Text), maxReason), cluster.Need(cleanLine(string(o.Needs), 20))
		o.Subject, o.Service = cleanLine(o.Subject, maxName), cleanLine(o.Service, maxName)
		if room -= len(o.Text) + len(o.Subject) + len(o.Service); room < 0 {
			break
		}
		out = append(out, o)
	}
	return out
}

func cleanLine(text string, limit int) string { return sanitize.Shorten(sanitize.Line(text), limit) }

func first[T any](all []T, n int) []T { return all[:min(len(all), n)] }
