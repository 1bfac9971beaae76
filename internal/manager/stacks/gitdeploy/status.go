package gitdeploy

import (
	"cmp"
	"fmt"
	"net"
	"slices"
	"strconv"

	"filippo.io/age"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/git"
	"github.com/skep-dev/skep/internal/git/forge"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// statusOf returns what a client sees of a stack's git source.
func statusOf(v store.View, s *cluster.Stack, rights *cluster.ClientRights) cluster.GitStatus {
	st := cluster.GitStatus{Stack: s.Name, Preview: s.Preview, Runs: s.Runs, Due: s.Head == "" && sourceOf(v, s) != nil, Revision: s.Last().Revision}
	f := s.Follow
	if f == nil {
		return st
	}
	st.Follow = &cluster.FollowStatus{
		FollowSpec: f.FollowSpec, PollResult: f.PollResult, StatusTo: forge.Kind(f),
		AgeRecipient: recipientOf(s.AgeKey), PreviewAgeRecipient: recipientOf(s.PreviewAgeKey),
	}
	if f.HostKey != nil {
		st.Follow.DeployKey, st.Follow.HostKey = git.AuthorizedKey(f.DeployKey)+" skep-"+s.Name, git.Fingerprint(f.HostKey)
	}
	if port := v.Cluster().Remote.Port; port != 0 && rights == nil {
		st.Follow.WebhookURL = fmt.Sprintf("https://%s/skep/stacks/%s/poll?token=%s",
			net.JoinHostPort(apiHost(v), strconv.Itoa(int(port))), s.Name, f.WebhookToken)
	}
	return st
}

func recipientOf(key string) string {
	identity, err := age.ParseX25519Identity(key)
	if err != nil {
		return ""
	}
	return identity.Recipient().String()
}

// apiHost returns a name or address of the managers. It prefers that of the dashboard, whose certificate forges trust.
func apiHost(v store.View) string {
	var names []string
	if g := v.Gateway(); g != nil {
		settings, _ := cluster.GatewaySettingsIn(&g.Spec.TaskTemplate) // package control has checked them
		names = append(names, settings.Dashboard)
	}
	names = append(names, v.Cluster().Remote.Names...)
	for _, n := range v.Nodes() {
		if n.Manager != nil {
			host, _, _ := net.SplitHostPort(n.Manager.Addr)
			names = append(names, host)
		}
	}
	return cmp.Or(names...)
}

// conditionsOf returns the details of conditions, by their kinds and stacks.
func conditionsOf(all []*cluster.Stack) map[health.Kind]map[string]string {
	found := map[health.Kind]map[string]string{health.Commit: {}, health.Repository: {}, health.CommitStatus: {}, health.StackRemoval: {}}
	for _, s := range all {
		if s.RemovalErr != "" {
			found[health.StackRemoval][s.Name] = s.RemovalErr
		}
		if r, failed := s.FailedRun(); failed && (s.Follow != nil || s.Preview != nil) {
			found[health.Commit][s.Name] = fmt.Sprintf("commit %.7s: %s", r.Commit, r.ReasonLine())
		}
		if s.Follow == nil {
			continue
		}
		if s.Follow.Err != "" {
			found[health.Repository][s.Name] = s.Follow.Err
		}
		for _, r := range slices.Backward(s.Runs) {
			if r.StatusErr != "" && r.Queued.After(s.Follow.Changed) {
				found[health.CommitStatus][s.Name] = r.StatusErr
			}
			if r.Reported != "" {
				break
			}
		}
	}
	return found
}
