package deploy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/sanitize"
	"github.com/skep-dev/skep/internal/statustext"
)

// Executor carries out a revision whose secrets and configs exist. Each pass reads the swarm and plans again, so another
// Executor can continue from its Progress.
type Executor struct {
	API client.APIClient
	// Revision has the number under which it is stored.
	Revision Revision
	Order    cluster.DeployOrder
	Progress cluster.DeployProgress
	// Save gets the progress before each write and during each wait, also if it is unchanged. An error ends the run.
	Save func(context.Context, cluster.DeployProgress) error
	// Show gets the services that others wait for. It may be nil.
	Show func(*Watcher, []string)
	// Undos gets the removal of each object that the Executor creates.
	Undos Undos
}

const (
	maxWarnings      = 100
	maxWarningLength = 1000
	// removalTime is how long the removal of a stack gets to reach its revisions, after which it is not written again.
	removalTime = 5 * time.Second
)

// Run writes all services, and removes what is no longer needed. It does not wait until the last ones serve.
func (e *Executor) Run(ctx context.Context) error {
	var failingSince time.Time
	for !e.Progress.Written {
		began := time.Now()
		err := e.pass(ctx)
		if err == nil || e.repeatLostJob(ctx, err) {
			failingSince = time.Time{}
			continue
		} else if failingSince.IsZero() || time.Since(began) > MaxOutage { // after a long pass, the error is from a new outage
			failingSince = time.Now()
		}
		// A new plan has the current versions of the services, but an edit is valid for one version only.
		retryable := Temporary(err) || errors.Is(err, errStale) && e.Order.Edit == nil
		if !retryable || time.Since(failingSince) > MaxOutage {
			return err
		} else if err := poll.Sleep(ctx, PollInterval); err != nil {
			return err
		}
	}
	for _, r := range e.Progress.Restores {
		if r.Err != "" {
			return NotReadyError{Text: fmt.Sprintf("the services are rolled back, but backup %.12s was not restored: %s", r.Backup, r.Err)}
		}
	}
	return e.save(ctx)
}

// repeatLostJob makes the next pass write a job again if err says that a power cut has ended it, and reports whether it
// has done so. A restart of its task would not wait for the database, which may have lost power too.
func (e *Executor) repeatLostJob(ctx context.Context, err error) bool {
	const maxLosses = 3 // the job may be what brings its host down
	failure, _ := errors.AsType[NotReadyError](err)
	at := slices.IndexFunc(e.Progress.Writes, func(w cluster.ServiceWrite) bool { return w.Name == failure.Service && w.Done })
	if at < 0 {
		return false
	}
	tasks, _ := e.API.TaskList(ctx, client.TaskListOptions{Filters: make(client.Filters).Add("service", failure.Service)}) // none after an error
	lost := slices.DeleteFunc(tasks.Items, func(t swarm.Task) bool {
		return t.JobIteration == nil || t.CreatedAt.Before(e.Order.Started) || statustext.ReasonOfTask(t.Status.Err) != statustext.TaskLostWithHost
	})
	if len(lost) >= maxLosses || !slices.ContainsFunc(lost, func(t swarm.Task) bool { return t.ID == failure.TaskID }) {
		return false
	}
	w := &e.Progress.Writes[at]
	w.Done, w.ForceUpdate = false, w.ForceUpdate+1 // with the old value, resume would find the write done
	e.warn("the job " + w.Name + " runs again, because its host went down")
	return true
}

// pass does the next part of the work: it waits for migrations, backs up, restores or writes.
func (e *Executor) pass(ctx context.Context) error {
	plan, have, err := e.awaitMigrations(ctx)
	if err != nil {
		return err
	} else if _, err := plan.Check(ctx, e.API, have, e.warn); err != nil {
		return err
	}
	p, w := &e.Progress, NewWriter(have)
	w.API, w.Out, w.Warn, w.Undos = e.API, io.Discard, e.warn, &e.Undos
	w.logins, w.handover, w.skipHooks = e.Order.RegistryAuth, plan.handover, plan.skipsJobs()
	if migrates := plan.migrates(have); !p.Planned {
		p.Planned, p.Writes, p.Skipped = true, plan.writes(), plan.skipped
		needsBackup := migrates && !e.Order.Data // a restore sets the present data aside itself
		p.Migrates, p.BackedUp = p.Migrates || migrates, p.BackedUp || !needsBackup
	}
	if !p.BackedUp {
		return e.backUp(ctx, have)
	} else if slices.ContainsFunc(p.Restores, func(r cluster.DeployRestore) bool { return !r.Ended }) {
		if err := e.save(ctx); err != nil {
			return err
		}
		return e.restore(ctx, plan, have, w)
	}
	w.warn(plan.Exceptions)
	return e.write(ctx, plan, have, w)
}

// awaitMigrations plans until the plan would interrupt no hook or job of an earlier deploy, and returns that plan. Once
// this deploy has written a service, it no longer waits.
func (e *Executor) awaitMigrations(ctx context.Context) (plan *Plan, have *State, err error) {
	err = e.await(ctx, func() (_ string, err error) {
		before := have
		if before != nil { // poll slowly, since each plan reads all revisions
			if err := poll.Sleep(ctx, 2*time.Second); err != nil {
				return "", err
			}
		}
		plan, have, err = e.plan(ctx)
		hasWritten := slices.ContainsFunc(e.Progress.Writes, func(w cluster.ServiceWrite) bool { return w.Done })
		if err != nil || hasWritten {
			return "", err
		} else if before != nil && len(have.Services) < len(before.Services) {
			// A service has disappeared, so the stack may be in the middle of its removal. Keep waiting, and plan again.
			return e.Progress.Waits, poll.Sleep(ctx, removalTime)
		}
		return plan.Endangered(have), nil
	})
	return plan, have, err
}

// plan returns what is left to do.
func (e *Executor) plan(ctx context.Context) (*Plan, *State, error) {
	want := e.Revision.Stack
	have, err := Read(ctx, e.API, want.Name)
	if err != nil {
		return nil, nil, err
	}
	// Plan as if the revision were not stored yet.
	have.Revisions = slices.DeleteFunc(have.Revisions, func(r Revision) bool { return e.Order.New && r.Number == e.Revision.Number })
	if err := cmp.Or(have.ReadData(ctx, e.API, want.Name), have.ReadRestores(ctx, e.API, e.Progress.Restores)); err != nil {
		return nil, nil, err
	} else if e.Order.BackTo != 0 { // external secrets may have been replaced
		if err := CheckExternal(ctx, e.API, want); err != nil {
			return nil, nil, err
		}
	}
	plan := PlanOrder(want, have, e.Order)
	plan.LimitTo(e.Order.Limit)
	plan.Steps = slices.DeleteFunc(plan.Steps, func(s Step) bool {
		storesRevision := s.Revision != nil // it is stored already
		// An object that is newer than this deploy belongs to the next one.
		removesNewerObject := !e.Order.Started.IsZero() && s.created.After(e.Order.Started)
		return storesRevision || removesNewerObject
	})
	if e.Progress.Planned {
		plan.resume(e.Progress.Writes, have)
	}
	return plan, have, cmp.Or(plan.CheckPossible(), plan.CheckPayloads(cmp.Or(e.Order.BackTo, e.Revision.Number)))
}

// writes returns the plan's changes of services.
func (p *Plan) writes() (all []cluster.ServiceWrite) {
	for _, s := range p.Steps {
		w := cluster.ServiceWrite{Verb: string(s.Verb), Name: s.Name, ID: s.ID}
		if s.WritesService() {
			w.ForceUpdate = s.Service.Spec.TaskTemplate.ForceUpdate
		}
		if s.Kind == KindService && s.Verb != Keep {
			all = append(all, w)
		}
	}
	return all
}

// resume limits a plan to those writes of an earlier plan that have not taken effect, so that no job runs twice. It sets
// Done in the writes that have.
func (p *Plan) resume(writes []cluster.ServiceWrite, have *State) {
	for i, w := range writes {
		writes[i].Done = w.Done || Verb(w.Verb) == Remove && have.Service(w.Name) == nil
	}
	for i := range p.Steps {
		s := &p.Steps[i]
		switch at := slices.IndexFunc(writes, func(w cluster.ServiceWrite) bool { return w.Name == s.Name }); {
		case s.Kind != KindService:
		case at < 0 || writes[at].Done:
			s.Verb = Keep
		case s.Service != nil && s.Verb != Create:
			force := have.Service(s.Name).Spec.TaskTemplate.ForceUpdate
			s.Verb, s.Service = Update, new(*s.Service)
			s.Service.Spec.TaskTemplate.ForceUpdate = max(force, writes[at].ForceUpdate)
			tookEffect := len(s.Changes) == 0 && force >= writes[at].ForceUpdate && !s.retries
			if tookEffect {
				s.Verb, writes[at].Done = Keep, true
			}
		}
	}
}

// write carries out the steps of a plan, each service after those that it depends on.
func (e *Executor) write(ctx context.Context, plan *Plan, have *State, w *Writer) error {
	watcher := NewWatcher(e.API, plan.Stack.Name, have)
	watcher.skipped = e.Progress.Skipped
	for steps := slices.Clone(plan.Steps); len(steps) > 0; {
		i, err := e.next(ctx, steps, watcher, have)
		if err != nil {
			return err
		}
		s := steps[i]
		isCleanup := s.Kind != KindService && s.Verb == Remove
		switch err := w.Write(ctx, s); {
		case err != nil && (!isCleanup || Temporary(err)):
			return err
		case err != nil: // a failed cleanup does not fail the deploy
			e.warn(Message(err))
		case s.Kind == KindService:
			if at := slices.IndexFunc(e.Progress.Writes, func(w cluster.ServiceWrite) bool { return w.Name == s.Name }); at >= 0 {
				e.Progress.Writes[at].Done = true
			}
		case s.Verb == Remove && s.Kind != KindRevision:
			e.Progress.Removed = append(e.Progress.Removed, string(s.Kind)+" "+s.Name)
		}
		steps = slices.Delete(steps, i, i+1)
	}
	w.warnOfRoutes(ctx, plan)
	e.Progress.Written = true
	return nil
}

// next waits until one of the steps can be carried out, and returns its index.
func (e *Executor) next(ctx context.Context, steps []Step, w *Watcher, have *State) (i int, err error) {
	if steps[0].Verb == Keep {
		return 0, nil
	} else if !steps[0].WritesService() {
		return 0, e.save(ctx)
	}
	i, err = w.AwaitNext(ctx, steps, func(awaited []string) error {
		if e.Show != nil {
			e.Show(w, awaited)
		}
		return e.save(ctx)
	})
	// An update must not interrupt a job, whose failed run may have restarted since the plan was made.
	if s := steps[i]; err == nil && s.Verb == Update && have.runsOnce(s.Service) {
		err = e.await(ctx, func() (string, error) {
			const presentSpecOnly = false
			tasks, err := w.Tasks(ctx, swarm.Service{ID: s.ID}, presentSpecOnly)
			if jobIsActive(tasks) {
				return "the job " + s.Name, err
			}
			return "", err
		})
	}
	if err != nil {
		return i, err
	}
	return i, e.save(ctx)
}

// await calls check until it returns "" or an error. Any other result says what the deploy waits for, and is saved as
// Progress.Waits.
func (e *Executor) await(ctx context.Context, check func() (waitsFor string, err error)) error {
	return Poll(ctx, func() (_ bool, err error) {
		if e.Progress.Waits, err = check(); err != nil || e.Progress.Waits == "" {
			return true, err
		}
		return false, e.save(ctx)
	})
}

func (e *Executor) save(ctx context.Context) error { return e.Save(ctx, CopyProgress(e.Progress)) }

// CopyProgress returns a copy that shares nothing which an Executor changes. Warnings and Removed are only appended to,
// so clipping them is enough.
func CopyProgress(p cluster.DeployProgress) cluster.DeployProgress {
	p.Writes, p.Restores, p.Warnings, p.Removed = slices.Clone(p.Writes), slices.Clone(p.Restores), slices.Clip(p.Warnings), slices.Clip(p.Removed)
	return p
}

func (e *Executor) warn(text string) {
	text = sanitize.Shorten(text, maxWarningLength)
	if len(e.Progress.Warnings) < maxWarnings && !slices.Contains(e.Progress.Warnings, text) {
		e.Progress.Warnings = append(e.Progress.Warnings, text)
	}
}
