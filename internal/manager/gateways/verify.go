package gateways

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/sanitize"
)

// firstTrial is how long the task of a site's first version must keep answering. Nothing monitors it afterwards, and
// some programs listen before they find that they cannot work.
const firstTrial = 3 * time.Second

// Prober looks at a task that has visitors. *Checker implements it. An error means that there is no result.
type Prober interface {
	// CheckSite requests the first page.
	CheckSite(ctx context.Context, serviceID string) (Answer, error)
	// CheckPages says which of the pages that the first one leads to fail, or could not be checked.
	CheckPages(ctx context.Context, serviceID string) []string
	// ClosedPorts returns the published TCP ports that accept no connections.
	ClosedPorts(ctx context.Context, serviceID string) ([]ClosedPort, error)
}

// Demand is what a revision demands of a service whose tasks are ready.
type Demand struct {
	ServiceID, Name string
	// First means that no version of the service has served.
	First bool
	// Site asks for the check of its site, which must answer at least as well as Least.
	Site  bool
	Least Grade
	// Ports asks for the check of its published ports.
	Ports bool
}

// Verdict is the result of a Demand. The zero value stands for a check that has not ended.
type Verdict struct {
	Ended bool
	// Failure is empty unless the service has failed.
	Failure string
	// Remarks say what does not work or is unknown, if that is no failure. Down means that visitors get an error.
	Remarks []string
	Down    bool
	// Warnings are about other pages than the first.
	Warnings []string
}

// glanceTime is how long Answers waits.
const glanceTime = 5 * time.Second

// Answers reports whether the first page of a site gives no error just now, or there is nothing to request.
func Answers(ctx context.Context, p Prober, serviceID string) bool {
	ctx, cancel := context.WithTimeout(ctx, glanceTime)
	defer cancel()

	answer, err := p.CheckSite(ctx, serviceID)
	_, good := Demand{Least: Missing}.judge(answer, err)

	return good || hasNoSite(err) || errors.Is(err, errStopped)
}

// Verify repeats the checks until the service passes, or the limit for what they find is over.
func (d Demand) Verify(ctx context.Context, p Prober) Verdict {
	var verdict Verdict
	if d.Site {
		verdict = d.verifySite(ctx, p)
	}

	if d.Ports && verdict.Failure == "" {
		ports := d.verifyPorts(ctx, p)
		verdict.Failure, verdict.Remarks = ports.Failure, append(verdict.Remarks, ports.Remarks...)
	}

	if ctx.Err() != nil { // a check that was cut short has no verdict
		return Verdict{}
	}

	verdict.Ended = true
	return verdict
}

func (d Demand) verifySite(ctx context.Context, p Prober) (verdict Verdict) {
	var earlier *Answer // the last answer, if that was good

	for began := time.Now(); ; {
		answer, err := p.CheckSite(ctx, d.ServiceID)
		next, good := d.judge(answer, err)
		sameTask := earlier != nil && earlier.Task == answer.Task

		switch {
		case errors.Is(err, errStopped):
			return Verdict{}
		case hasNoSite(err):
			return Verdict{Warnings: next.Remarks}
		case good && (!d.First || sameTask):
			next.Warnings = d.pageWarnings(ctx, p, answer)
			return next
		case good && earlier != nil:
			verdict = Verdict{Failure: "its task has ended soon after its first answer"}
		case good:
			earlier = &answer
			if reconcile.Sleep(ctx, firstTrial) {
				continue
			}
		case err == nil, errors.Is(err, errNoTask), verdict.Failure == "" && !verdict.Down: // no silence hides an error
			verdict = next
		}

		earlier = nil
		if time.Since(began) >= answer.Limit() || !reconcile.Sleep(ctx, CheckPause(time.Since(began))) {
			return verdict
		}
	}
}

// judge returns the verdict on one answer, and whether that is good enough to end the check.
func (d Demand) judge(answer Answer, err error) (_ Verdict, good bool) {
	grade := answer.Grade()
	lacksUser := grade == Broken && answer.Guarded && !answer.refusesHost() // it may need the user that a login names

	switch {
	case errors.Is(err, errNoTask):
		return Verdict{Failure: err.Error()}, false
	case err != nil:
		verdict := d.unknown("the site", err)
		verdict.Down = errors.Is(err, errGatewayDown)
		return verdict, false
	case grade == Works:
		return Verdict{}, true
	case grade >= max(d.Least, Missing), lacksUser:
		return Verdict{Remarks: []string{answer.String()}}, true
	case grade >= d.Least: // it is no worse than before, and may yet warm up
		return Verdict{Remarks: []string{answer.String()}, Down: true}, false
	}

	return Verdict{Failure: answer.failure()}, false
}

func (d Demand) unknown(what string, err error) Verdict {
	reason := sanitize.Shorten(sanitize.Line(sanitize.WithoutRPC(err.Error())), maxFailure)
	return Verdict{Remarks: []string{what + " of service " + d.Name + " could not be checked: " + reason}}
}

func (d Demand) pageWarnings(ctx context.Context, p Prober, first Answer) (warnings []string) {
	if !isPage(first.Visit) || first.GRPC {
		return nil
	}

	for _, text := range p.CheckPages(ctx, d.ServiceID) {
		warnings = append(warnings, "service "+d.Name+": "+text)
	}

	return warnings
}

// verifyPorts fails a service with a closed port that has accepted connections before, and names other closed ports. It
// waits for those only in a first version, since a port that is never used would otherwise delay each deploy.
func (d Demand) verifyPorts(ctx context.Context, p Prober) Verdict {
	for began := time.Now(); ; {
		closed, err := p.ClosedPorts(ctx, d.ServiceID)
		lost := slices.IndexFunc(closed, func(port ClosedPort) bool { return port.Accepted })

		var verdict Verdict
		limit := portWait
		switch {
		case errors.Is(err, errStopped), err == nil && len(closed) == 0:
			return Verdict{}
		case err != nil:
			verdict = d.unknown("the ports", err)
		case lost >= 0:
			verdict.Failure, limit = closed[lost].regression(), closed[lost].limit()
		default:
			verdict.Remarks = []string{"service " + d.Name + ": " + summary(closed)}
			if !d.First {
				return verdict
			}
		}

		if time.Since(began) >= limit || !reconcile.Sleep(ctx, CheckPause(time.Since(began))) {
			return verdict
		}
	}
}
