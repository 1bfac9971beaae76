package reader

import (
	"reflect"

	"github.com/compose-spec/compose-go/v2/types"
	"github.com/docker/cli/opts"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/errs"
)

// restartPolicy returns a service's restart policy: deploy.restart_policy or else restart. Nil
// stands for the swarm's default, which is to restart always.
func (c converter) restartPolicy(s types.ServiceConfig, p *types.RestartPolicy, job bool) (*swarm.RestartPolicy, error) {
	if p != nil {
		return &swarm.RestartPolicy{Condition: swarm.RestartPolicyCondition(p.Condition), Delay: toDuration(p.Delay),
			MaxAttempts: p.MaxAttempts, Window: toDuration(p.Window)}, nil
	}
	parsed, err := opts.ParseRestartPolicy(s.Restart)
	if err != nil {
		return nil, errs.Invalidf("restart: %v", err)
	}
	if parsed.MaximumRetryCount < 0 {
		return nil, errs.Invalidf("restart: %s: the number of attempts cannot be negative", s.Restart)
	}
	out := &swarm.RestartPolicy{}
	if n := uint64(parsed.MaximumRetryCount); n > 0 {
		out.MaxAttempts = &n
	}
	switch parsed.Name {
	case container.RestartPolicyAlways, container.RestartPolicyUnlessStopped:
		out.Condition = swarm.RestartPolicyConditionAny
	case container.RestartPolicyOnFailure:
		out.Condition = swarm.RestartPolicyConditionOnFailure
	case container.RestartPolicyDisabled, "":
		// As in Compose, a job runs once if it has "restart: no", or if another service waits for its completion.
		if job && (s.Restart != "" || c.awaited(s.Name)) {
			out.Condition = swarm.RestartPolicyConditionNone
			return out, nil
		}
		if s.Restart == "" {
			return nil, nil
		}
		out.Condition = swarm.RestartPolicyConditionOnFailure // with none, the task of a lost node would not be replaced
	default:
		return nil, errs.Invalidf("restart: %q is none of no, always, unless-stopped and on-failure[:ATTEMPTS]", s.Restart)
	}
	return out, nil
}

// markOneShot records whether a service that is no job is meant to end, or may be. One with ports or a health check is
// a server.
func (c converter) markOneShot(s types.ServiceConfig, out *compose.Service) {
	if compose.Job(&out.Spec) || s.Deploy != nil && s.Deploy.RestartPolicy != nil {
		return
	}
	server := len(s.Ports)+len(s.Expose) > 0 || s.HealthCheck != nil && !s.HealthCheck.Disable
	switch s.Restart {
	case types.RestartPolicyNo:
		out.OneShot = !server
		c.out.Explain("service", out.Spec.Name, `restart "no": not restarted after exit code 0, but after a failure or the loss of its node`)
	case "":
		out.MayEnd = !server && !forSwarm(s) && (len(s.Command)+len(s.Entrypoint)+len(s.DependsOn) > 0 || composeStyle(c.project.Services))
	}
}

// composeStyle reports whether services use the field restart, and none has settings for a swarm.
func composeStyle(services types.Services) bool {
	restarts := false
	for _, s := range services {
		if forSwarm(s) {
			return false
		}
		restarts = restarts || s.Restart != ""
	}
	return restarts
}

// forSwarm reports whether a service has more below deploy than labels and resources.
func forSwarm(s types.ServiceConfig) bool {
	d := s.Deploy
	return d != nil && !reflect.DeepEqual(*d, types.DeployConfig{Labels: d.Labels, Resources: d.Resources})
}

// awaited reports whether another service waits for the completion of this one.
func (c converter) awaited(name string) bool {
	for _, s := range c.project.Services {
		if s.DependsOn[name].Condition == types.ServiceConditionCompletedSuccessfully {
			return true
		}
	}
	return false
}

// jobMode returns the mode of a job for a service that is meant to end. Otherwise the swarm would
// restart it.
func jobMode(mode string) string {
	switch mode {
	case "global":
		return "global-job"
	case "replicated", "":
		return "replicated-job"
	}
	return mode
}

// withoutUpdates removes the update settings of a job, which has no updates, and reports them as
// ignored.
func (c converter) withoutUpdates(name string, spec *swarm.ServiceSpec) {
	for field, config := range map[string]**swarm.UpdateConfig{"update_config": &spec.UpdateConfig, "rollback_config": &spec.RollbackConfig} {
		if *config != nil {
			*config = nil
			c.ignore(name, "deploy."+field, "a job has no updates")
		}
	}
}
