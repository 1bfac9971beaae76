package gateways

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/gatewayapi/certstatus"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/specs/labels"
)

func (s *state) addLabelled(name string, of map[string]string, env ...string) {
	spec := &swarm.ServiceSpec{Annotations: swarm.Annotations{Name: name, Labels: of}, TaskTemplate: swarm.TaskSpec{ContainerSpec: &swarm.ContainerSpec{Env: env}}}
	s.apply(store.Services.Create(&cluster.Service{ID: name, Spec: spec}))
}

// withDNS returns a swarm whose gateway has the secret "key" for DNS, and whose node "n1" holds all queues.
func withDNS(t *testing.T, dns cluster.DNSSettings) (*state, *API) {
	s := newState(t)
	spec := &swarm.SecretSpec{Annotations: swarm.Annotations{Name: "key", Labels: map[string]string{labels.GatewayCredentials: "true"}}, Data: []byte("token")}
	s.apply(store.Secrets.Create(&cluster.Secret{ID: "key", Spec: spec}))
	dns.Secret = "key"
	certificates := cluster.CertificateSettings{Directory: "https://ca.test", DNS: dns}
	env, _ := json.Marshal(cluster.GatewaySettings{HTTPPort: 80, HTTPSPort: 443, CertificateSettings: certificates})
	s.addLabelled(cluster.GatewayService, map[string]string{labels.Gateway: "true"}, cluster.GatewayEnv+"="+string(env))
	for i := range certstatus.Queues {
		s.apply(store.GatewayLocks.Create(&cluster.GatewayLock{ID: certstatus.QueueLock(i), Holder: cluster.LockHolder("n1", "g"), Expires: time.Now().Add(time.Hour)}))
	}
	return s, leaderOf(s)
}

func TestCredentialsGoToTheHolderForNamesThatTheirWritersOwn(t *testing.T) {
	s, a := withDNS(t, cluster.DNSSettings{Provider: cluster.DNSCloudflare, Zones: []string{"a.test"}, Wildcards: []string{"*.w.a.test"}})
	s.addLabelled("admin", map[string]string{labels.HTTPHost: "admin.a.test,nota.test"})
	for _, stack := range []string{"listed", "free"} {
		s.addLabelled(stack, map[string]string{
			labels.HTTPHost: "www." + stack + ".a.test", cluster.LabelStack: stack, labels.Middlewares: labels.MiddlewaresPrivate + stack,
		})
	}
	rights := cluster.ClientRights{Role: cluster.RoleOperate, Stacks: []string{"listed"}, HostNames: []string{"*.a.test"}}
	s.apply(store.Grants.Create(&cluster.Grant{ID: "g", Name: "g", ClientRights: rights}))
	for name, reason := range map[string]string{
		"admin.a.test": "", "*.w.a.test": "", "www.listed.a.test": "",
		"www.free.a.test": "limited client", "nota.test": "--dns-zone", "mail.a.test": "no service", "192.0.2.1": "address",
	} {
		got, err := a.dns(t.Context(), lockedCall{Node: "n1", Body: certstatus.Request{Holder: "g", Name: name}})
		if err != nil || (got.Credentials == "token") != (reason == "") || !strings.Contains(got.Reason, reason) {
			t.Errorf("%s: %+v, %v", name, got, err)
		}
	}
	other := lockedCall{Node: "n2", Body: certstatus.Request{Holder: "g", Name: "admin.a.test"}}
	_, dnsErr := a.dns(t.Context(), other)
	_, jobErr := a.dnsJob(t.Context(), other)
	if _, err := a.binding(t.Context(), other); !errdefs.IsConflict(err) || !errdefs.IsConflict(dnsErr) || !errdefs.IsConflict(jobErr) {
		t.Errorf("a node without the lock gets %v, %v and %v", err, dnsErr, jobErr)
	}
}

func TestQueueHasOneJobAtATime(t *testing.T) {
	s, a := withDNS(t, cluster.DNSSettings{Provider: cluster.DNSImage, Image: "dns:1", Wildcards: []string{"*.a.test"}})
	present := certstatus.Job{Action: certstatus.JobPresent, FQDN: "_acme-challenge.a.test.", Value: strings.Repeat("v", 43)}
	cleanup, bad := present, present
	cleanup.Action, bad.FQDN = certstatus.JobCleanup, "--help"
	for _, step := range []struct {
		job  certstatus.Job
		want string
	}{{present, "present"}, {present, "present"}, {cleanup, "cleanup"}, {certstatus.Job{}, ""}, {bad, ""}} {
		_, err := a.dnsJob(t.Context(), lockedCall{Node: "n1", Body: certstatus.Request{Holder: "g", Name: "*.a.test", Job: step.job}})
		got := ""
		for _, service := range s.View().Services() {
			if !cluster.IsGateway(service.Spec) {
				got += service.Spec.TaskTemplate.ContainerSpec.Args[0]
			}
		}
		if got != step.want || (err != nil) != (step.job == bad) {
			t.Errorf("after %+v the jobs are %q: %v", step.job, got, err)
		}
	}
}
