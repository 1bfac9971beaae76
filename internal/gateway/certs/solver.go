package certs

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/mholt/acmez/v3/acme"

	"github.com/skep-dev/skep/internal/dns01"
	"github.com/skep-dev/skep/internal/gatewayapi/certstatus"
	"github.com/skep-dev/skep/internal/limit/poll"
)

// finalCleanupTimeout is the time for removing a DNS record when the gateway stops.
const finalCleanupTimeout = 20 * time.Second

// httpSolver puts HTTP challenges into the storage, from which any node answers them.
type httpSolver struct {
	storage *storage
	// running is the context of the queue. CleanUp uses it, because the context of the order may have ended by then.
	running context.Context
}

func (s httpSolver) Present(ctx context.Context, c acme.Challenge) error {
	data, err := json.Marshal(challenge{Token: c.Token, KeyAuthorization: c.KeyAuthorization})
	if err != nil {
		return err
	}
	key := challengePrefix + nameOf(c.Identifier.Value)
	return s.storage.retry(ctx, func(ctx context.Context) error { return s.storage.put(ctx, key, data) })
}

func (s httpSolver) CleanUp(_ context.Context, c acme.Challenge) error {
	key := challengePrefix + nameOf(c.Identifier.Value)
	return s.storage.retry(s.running, func(ctx context.Context) error { return s.storage.delete(ctx, key) })
}

// dnsSolver answers the DNS challenge of one order.
type dnsSolver struct {
	m        *Manager
	provider dns01.Provider
	resolver *dns01.Resolver
	timeout  time.Duration
	fqdn     string // of the record, once Present has found it
}

// dnsError is a failure of the DNS challenge on our side. It hides its cause, which says nothing about the CA.
type dnsError struct{ cause error }

func (e dnsError) Error() string { return "DNS challenge: " + e.cause.Error() }

func (m *Manager) newDNSSolver(name string, dns certstatus.DNS) (s *dnsSolver, err error) {
	s = &dnsSolver{m: m, timeout: dns.Timeout}
	switch dns.Provider {
	case certstatus.ProviderRFC2136:
		s.provider, err = dns01.NewRFC2136(dns.Server, dns.Credentials)
	case certstatus.ProviderCloudflare:
		s.provider, err = dns01.NewCloudflare(dns.Server, dns.Credentials)
	case certstatus.ProviderImage:
		s.provider = imageProvider{m.storage, name, dns.Timeout}
	default:
		err = fmt.Errorf("this gateway does not know the provider %q", dns.Provider)
	}
	if err == nil {
		s.resolver, err = dns01.NewResolver(dns.Resolvers)
	}
	if err != nil {
		return nil, dnsError{err}
	}
	return s, nil
}

// Present returns when the name servers have the record.
func (s *dnsSolver) Present(ctx context.Context, c acme.Challenge) (err error) {
	if s.fqdn, err = s.resolver.Target(ctx, c.DNS01TXTRecordName()+"."); err == nil {
		err = s.provider.Present(ctx, s.fqdn, c.DNS01KeyAuthorization())
	}
	if err == nil {
		ctx, cancel := context.WithTimeout(ctx, s.timeout)
		defer cancel()
		err = s.resolver.Await(ctx, s.fqdn, c.DNS01KeyAuthorization(), s.m.timing.retry)
	}
	if err != nil {
		return dnsError{err}
	}
	return nil
}

// CleanUp only logs a failure, because a record that stays does no harm to the order.
func (s *dnsSolver) CleanUp(ctx context.Context, c acme.Challenge) error {
	if s.fqdn == "" {
		return nil
	}
	if ctx.Err() != nil {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(context.WithoutCancel(ctx), finalCleanupTimeout)
		defer cancel()
	}
	if err := s.provider.CleanUp(ctx, s.fqdn, c.DNS01KeyAuthorization()); err != nil {
		s.m.log.Warn("TXT record of a challenge may be left: remove it", "record", s.fqdn, "err", err)
	}
	return nil
}

// imageProvider is a dns01.Provider that has the leader run the user's image.
type imageProvider struct {
	storage *storage
	name    string
	timeout time.Duration // of each job
}

func (p imageProvider) Present(ctx context.Context, fqdn, value string) error {
	return p.run(ctx, certstatus.Job{Action: certstatus.JobPresent, FQDN: fqdn, Value: value})
}

func (p imageProvider) CleanUp(ctx context.Context, fqdn, value string) error {
	err := p.run(ctx, certstatus.Job{Action: certstatus.JobCleanup, FQDN: fqdn, Value: value})
	// A request without a Job makes the leader remove the job that has just run.
	return errors.Join(err, p.storage.ask(ctx, certstatus.CallDNSJob, certstatus.Request{Name: p.name}, nil))
}

func (p imageProvider) run(ctx context.Context, job certstatus.Job) error {
	ctx, cancel := context.WithTimeout(ctx, p.timeout)
	defer cancel()
	for {
		var state certstatus.JobState
		switch err := p.storage.ask(ctx, certstatus.CallDNSJob, certstatus.Request{Name: p.name, Job: job}, &state); {
		case err != nil:
			return err
		case state.Ended && state.Message == "":
			return nil
		case state.Ended:
			return fmt.Errorf("the job %q has failed: %s", job.Action, state.Message)
		case poll.Sleep(ctx, p.storage.timing.retry/4) != nil:
			return fmt.Errorf("the job %q has not ended within %s (--dns-timeout): %s", job.Action, p.timeout, cmp.Or(state.Message, "it has no task"))
		}
	}
}
