package dashboard

import (
	"cmp"
	"context"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/skep-dev/skep/internal/client/overview"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/days"
)

const (
	pathAlerts    = "/skep/alerts"
	pathReceivers = "/skep/alert-receivers"
)

// alertRow is an alert in a list.
type alertRow struct {
	skepapi.AlertStatus
	Mark   overview.Mark
	URL    string // of the service, node or stack; it may be empty
	Target string // to name in a mute request; empty if the alert can only be muted with the whole swarm
}

func newAlertRow(a skepapi.AlertStatus) alertRow {
	row := alertRow{AlertStatus: a, Mark: cmp.Or(map[skepapi.AlertState]overview.Mark{
		skepapi.AlertFiring: overview.Bad, skepapi.AlertMuted: overview.Off, skepapi.AlertResolved: overview.Good,
	}[a.State], overview.Busy)}
	if a.ServiceID != "" {
		row.URL, row.Target = Path+"services/"+a.ServiceID, "service/"+a.Name
	} else if a.NodeID != "" {
		row.URL, row.Target = Path+"nodes/"+a.NodeID, "node/"+a.Name
	} else if a.Stack != "" {
		row.URL, row.Target = Path+"stacks/"+url.PathEscape(a.Stack), "stack/"+a.Stack
	}
	return row
}

// alertList is the page of alerts.
type alertList struct {
	Open, Resolved []alertRow
	Mutes          []cluster.Mute
	NoReceiver     bool
	Receivers      []skepapi.ReceiverStatus // only for admins
	Query          string
	Truncated      bool
}

func showAlerts(ctx context.Context, v *visit) (*view, error) {
	answer, err := read[skepapi.AlertList](ctx, v.source, pathAlerts)
	if err != nil {
		return nil, err
	}
	list := alertList{Mutes: answer.Mutes, NoReceiver: answer.Receivers == 0, Query: v.FormValue("q")}
	if v.can(ctx).Administer {
		if list.Receivers, err = read[[]skepapi.ReceiverStatus](ctx, v.source, pathReceivers); err != nil {
			return nil, err
		}
	}
	for _, a := range answer.Alerts {
		switch {
		case !matches(list.Query, a.Title, a.Reason, a.Kind, string(a.State)):
		case a.State == skepapi.AlertResolved:
			list.Resolved = append(list.Resolved, newAlertRow(a))
		default:
			list.Open = append(list.Open, newAlertRow(a))
		}
	}
	slices.SortStableFunc(list.Open, func(a, b alertRow) int { return badFirst(a.Mark, b.Mark) })
	list.Open, list.Truncated = firstRows(list.Open)
	list.Resolved, _ = firstRows(list.Resolved)
	return listView("alerts", "Alerts", list.Query, list), nil
}

// muteAlerts begins a mute, or ends it if the form has no duration.
func muteAlerts(_ context.Context, v *visit) (*change, error) {
	req := skepapi.MuteRequest{Target: v.PostFormValue("target")}
	name, argument := cmp.Or(req.Target, "the whole swarm"), cmp.Or(req.Target, "--all")
	c := &change{Title: "Unmute " + name, Button: "Unmute", Commands: equivalentCommand("alert", "unmute", argument), Said: "The mute has ended"}
	if text := v.PostFormValue("for"); text != "" {
		var err error
		if req.For, err = days.ParseDuration(text); err != nil || req.For <= 0 {
			return nil, errs.Invalidf("a mute lasts for a time such as 8h, not %q", text)
		}
		c = &change{
			Title: "Mute " + name + " for " + shortDuration(req.For), Button: "Mute", Commands: equivalentCommand("alert", "mute", "--for", text, argument),
			Notes: []string{"Its alerts are held back. What is still wrong afterwards is sent then."}, Said: "The alerts are muted",
		}
	}
	c.apply = func(ctx context.Context) ([]string, error) {
		return nil, v.call(ctx, "POST", pathAlerts+"/mute", nil, req, nil)
	}
	return c, nil
}

// mutedUntil returns when the last mute of a whole stack ends, or of the whole swarm if stack is empty. It returns the zero
// time if there is none.
func mutedUntil(mutes []cluster.Mute, stack string) (until time.Time) {
	for _, m := range mutes {
		isWhole := m.ServiceID == "" && m.NodeID == ""
		if isWhole && m.Stack == stack && m.Until.After(until) {
			until = m.Until
		}
	}

	return until
}

const countAlertsEvery = 15 * time.Second

// firingAlerts returns the last known number of firing alerts, or "" for none.
func firingAlerts(s *source) string {
	return cachedInBackground(s, "firing alerts", countAlertsEvery, func(ctx context.Context) (string, error) {
		var list skepapi.AlertList
		err := s.get(ctx, pathAlerts, nil, &list)
		firing := slices.DeleteFunc(list.Alerts, func(a skepapi.AlertStatus) bool { return a.State != skepapi.AlertFiring })
		if len(firing) == 0 {
			return "", err
		}
		return strconv.Itoa(len(firing)), err
	})
}
