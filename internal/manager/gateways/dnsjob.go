package gateways

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/gatewayapi/certstatus"
	"github.com/skep-dev/skep/internal/ident"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
)

const (
	dnsJobPrefix = "skep-dns-"
	// maxJobLog is how much of a job's log fits into the status of a certificate.
	maxJobLog = 700
	tailTime  = 2 * time.Second
)

var (
	validFQDN  = regexp.MustCompile(`^[a-z0-9_][a-z0-9_.-]{0,252}\.$`)
	validValue = regexp.MustCompile(`^[A-Za-z0-9_-]{43}$`)
	// secretWord matches what may be a token or a password in a file of any format.
	secretWord = regexp.MustCompile(`[^\s=:,"']{8,}`)
)

// dnsJob makes the requested job the only one of its queue, and returns its state. The next holder of the queue thereby
// removes what a gateway that died has left.
func (a *API) dnsJob(ctx context.Context, c lockedCall) (state certstatus.JobState, err error) {
	v, job, queue := a.calls.Store.View(), c.Body.Job, certstatus.QueueOf(c.Body.Name)
	if err := checkHolder(v, c, certstatus.QueueLock(queue)); err != nil {
		return state, err
	}
	prefix := fmt.Sprintf("%s%d-", dnsJobPrefix, queue)
	name := fmt.Sprintf("%s%.8x", prefix, sha256.Sum256(fmt.Append(nil, c))) // the same for a repeated request
	var changes []store.Change
	for _, s := range v.Services() {
		// A DNS job has the label HookOf, but not the field HookOf, which the jobs of update hooks have.
		switch {
		case !strings.HasPrefix(s.Spec.Name, prefix) || s.Options().HookOf == "" || s.HookOf != nil: // no DNS job of this queue
		case s.Spec.Name == name:
			return a.jobState(ctx, v, s), nil
		default:
			changes = append(changes, store.Services.Delete(s))
		}
	}
	if job != (certstatus.Job{}) {
		spec, err := dnsJobSpec(v, c)
		if err != nil {
			return state, err
		}
		spec.Name = name
		s := &cluster.Service{ID: ident.New(), Spec: spec}
		s.Run(time.Now())
		changes = append(changes, store.Services.Create(s))
	}
	if len(changes) == 0 {
		return state, nil
	}
	return state, a.calls.Propose(ctx, changes...)
}

// dnsJobSpec returns a job that runs the provider's image once, on the node that orders.
func dnsJobSpec(v store.View, c lockedCall) (*swarm.ServiceSpec, error) {
	s, job := certificateSettings(v).DNS, c.Body.Job
	if reason := dnsObstacle(v, s, c.Body.Name); reason != "" || s.Provider != certstatus.ProviderImage {
		return nil, errs.Invalidf("no job is started: %s", cmp.Or(reason, "the gateway has no image for DNS"))
	}
	if job.Action != certstatus.JobPresent && job.Action != certstatus.JobCleanup || !validFQDN.MatchString(job.FQDN) || !validValue.MatchString(job.Value) {
		return nil, errs.Invalidf("%.300q is no record of a DNS challenge", job)
	}
	run := &swarm.ContainerSpec{
		Image: s.Image, Args: []string{job.Action, job.FQDN, job.Value}, Isolation: container.IsolationDefault,
		Healthcheck: &container.HealthConfig{Test: []string{"NONE"}},
	}
	if s.Secret != "" {
		secret, err := credentials(v, s.Secret)
		if err != nil {
			return nil, err
		}
		file := &swarm.SecretReferenceFileTarget{Name: "dns", UID: "0", GID: "0", Mode: 0o444}
		run.Secrets = []*swarm.SecretReference{{SecretID: secret.ID, SecretName: s.Secret, File: file}}
	}
	return &swarm.ServiceSpec{
		// Only admins can set the label HookOf, or change a service that has it.
		Annotations: swarm.Annotations{Labels: map[string]string{labels.HookOf: v.Gateway().ID, labels.Author: cluster.AuthorAdmin}},
		TaskTemplate: swarm.TaskSpec{
			Runtime: swarm.RuntimeContainer, ContainerSpec: run, Placement: &swarm.Placement{Constraints: []string{"node.id==" + c.Node}},
			RestartPolicy: &swarm.RestartPolicy{Condition: swarm.RestartPolicyConditionNone},
		},
		Mode:         swarm.ServiceMode{ReplicatedJob: &swarm.ReplicatedJob{MaxConcurrent: new(uint64(1)), TotalCompletions: new(uint64(1))}},
		EndpointSpec: &swarm.EndpointSpec{Mode: swarm.ResolutionModeDNSRR},
	}, nil
}

func (a *API) jobState(ctx context.Context, v store.View, job *cluster.Service) (state certstatus.JobState) {
	for _, t := range v.TasksOf(job.ID) {
		state.Message = cmp.Or(t.Status.Err, t.Status.Message)
		if !t.EndedByItself() {
			continue
		}
		if t.Status.State == cluster.StateComplete {
			return certstatus.JobState{Ended: true}
		}
		return certstatus.JobState{Ended: true, Message: strings.TrimSpace(cmp.Or(state.Message, "it was stopped") + "\n" + a.lastLines(ctx, v, job, t.ID))}
	}
	return state
}

// lastLines returns the end of a task's log without the words of its secret, because all who may read the status see it.
func (a *API) lastLines(ctx context.Context, v store.View, job *cluster.Service, task string) string {
	if a.Tail == nil {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, tailTime)
	defer cancel()
	lines := a.Tail(ctx, task)
	for _, ref := range job.Spec.TaskTemplate.ContainerSpec.Secrets {
		if s := store.Secrets.Get(v, ref.SecretID); s != nil {
			for _, word := range secretWord.FindAllString(string(s.Spec.Data), -1) {
				lines = strings.ReplaceAll(lines, word, "***")
			}
		}
	}
	return lines[max(len(lines)-maxJobLog, 0):]
}
