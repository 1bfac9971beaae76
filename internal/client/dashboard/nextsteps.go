package dashboard

import (
	"cmp"
	"context"
	"slices"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
)

// nextStep is something that a new swarm needs.
type nextStep struct {
	Title, Text string
	Action      link
	Done        bool
}

// nextSteps returns the steps for an admin. It returns none if all are done, if the user has hidden them in this
// browser, or if their state cannot be read.
func nextSteps(ctx context.Context, v *visit, hasStack bool) []nextStep {
	if v.acknowledged("steps") || !v.can(ctx).Administer {
		return nil
	}
	services, errServices := v.services(ctx)
	targets, errTargets := readDetails[[]skepapi.TargetStatus](ctx, v.source, pathTargets)
	receivers, errReceivers := readDetails[[]skepapi.ReceiverStatus](ctx, v.source, pathReceivers)
	steps := []nextStep{
		{"HTTPS", "Serve stacks by name, with certificates that renew themselves.", link{"Turn on HTTPS", Path + "https"},
			slices.ContainsFunc(services, func(s swarm.Service) bool { return s.Spec.Name == cluster.GatewayService })},
		{"First stack", "A repository with a Dockerfile or a Compose file is enough.", link{"Deploy from git", Path + "follow"}, hasStack},
		{"Backups", "Name a place outside of your servers, such as an S3 bucket.", link{"Add a target", Path + "backups/targets/add"}, len(targets) > 0},
		{"Alerts", "Get a message when something breaks, and when it works again.", link{"Add a receiver", Path + "alerts/receivers/add"},
			len(receivers) > 0},
	}
	allDone := !slices.ContainsFunc(steps, func(s nextStep) bool { return !s.Done })
	if cmp.Or(errServices, errTargets, errReceivers) != nil || allDone {
		return nil
	}
	// Completed steps stay in the list only until the first stack exists.
	return slices.DeleteFunc(steps, func(s nextStep) bool { return s.Done && hasStack })
}
