package gitdeploy

import (
	"cmp"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	"filippo.io/age"

	"github.com/skep-dev/skep/internal/api/revision"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/git"
	"github.com/skep-dev/skep/internal/git/forge"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/telemetry/health"
)

// statusOf returns what a client sees of a stack's git source.
func statusOf(v store.View, s *cluster.Stack, rights *cluster.ClientRights) skepapi.GitStatus {
	h := store.History(v, s.Name)
	st := skepapi.GitStatus{
		Stack: s.Name, Preview: s.Preview, Due: s.Head == "" && sourceOf(v, s) != nil && !isDraft(s),
		Wanted: h.WantedCommit(),
	}
	if live := h.Live(); store.Configs.Get(v, live.ConfigID) != nil {
		st.Revision, st.Live = live.Number, live.Commit.ID
	}
	for _, r := range lastCommits(h) {
		st.Runs = append(st.Runs, r.ShownTo(rights))
	}

	f := s.Follow
	if f == nil {
		return st
	}
	st.Follow = &skepapi.FollowStatus{
		FollowSpec: f.FollowSpec, PollResult: f.PollResult, Paused: f.Paused, Draft: f.Draft, StatusTo: forge.Kind(f),
		AgeRecipient: recipientOf(s.AgeKey), PreviewAgeRecipient: recipientOf(s.PreviewAgeKey),
	}
	if rights == nil {
		st.Follow.Survey = f.Survey
	}
	if f.HostKey != nil {
		st.Follow.DeployKey, st.Follow.HostKey = git.AuthorizedKey(f.DeployKey)+" skep-"+s.Name, git.Fingerprint(f.HostKey)
	}
	if port := v.Cluster().Remote.Port; port != 0 && rights == nil {
		st.Follow.WebhookURL = fmt.Sprintf("https://%s/skep/stacks/%s/poll?token=%s",
			cmp.Or(store.PublicDashboard(v), net.JoinHostPort(apiHost(v), strconv.Itoa(int(port)))), s.Name, f.WebhookToken)
	}
	return st
}

// seesValues reports whether a client may read the values of its stacks. rights is nil for all rights.
func seesValues(rights *cluster.ClientRights) bool {
	return rights == nil || rights.Role.Includes(cluster.RoleOperate)
}

// showLog returns a log, or an error if it may have values that the client may not see.
func showLog(log cluster.RunLog, rights *cluster.ClientRights) (cluster.RunLog, error) {
	if !log.Redacted && len(log.Text) > 0 && !seesValues(rights) {
		return cluster.RunLog{}, errs.Deniedf("this log needs the role operate, because the values of variables are not redacted in it")
	}
	return log, nil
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
func conditionsOf(v store.View, all []*cluster.Stack) map[health.Kind]map[string]string {
	found := map[health.Kind]map[string]string{health.Commit: {}, health.Repository: {}, health.CommitStatus: {}, health.StackRemoval: {}}
	for _, s := range all {
		if s.RemovalErr != "" {
			found[health.StackRemoval][s.Name] = s.RemovalErr
		}
		if isDraft(s) || s.IsRemoved() && s.Follow != nil && s.Follow.Paused {
			continue
		}

		h := store.History(v, s.Name)
		if r := h.Trouble(); r.Build != nil && (s.Follow != nil || s.Preview != nil) {
			found[health.Commit][s.Name] = fmt.Sprintf("commit %.7s: %s", r.Commit.ID, revision.ExplainInLine(h, r))
		}
		if s.Follow == nil {
			continue
		}
		if s.Follow.Err != "" {
			found[health.Repository][s.Name] = s.Follow.Err
		}
		for _, r := range slices.Backward(h.Commits()) {
			if r.Build.StatusErr != "" && r.Began().After(s.Follow.Changed) {
				found[health.CommitStatus][s.Name] = r.Build.StatusErr
			}
			if r.Build.Reported != "" {
				break
			}
		}
	}
	return found
}

// siteOf returns a URL of a stack's site, or "". It skips those with a wildcard (*) or a regular expression (~).
func siteOf(v store.View, s *cluster.Stack) string {
	if s.Preview != nil {
		return "https://" + s.Preview.HostName
	}
	for _, service := range v.Services() {
		if routes := v.Routes()[service.ID]; routes != nil && service.Spec.Labels[cluster.LabelStack] == s.Name {
			if at := slices.IndexFunc(routes.URLs(), func(address string) bool { return !strings.ContainsAny(address, "*~") }); at >= 0 {
				return routes.URLs()[at]
			}
		}
	}
	return ""
}
