package dashboard

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// automatic is a line about something that the swarm does for a service by itself.
type automatic struct {
	Name, Text string
	URL        string // may be empty
	Bad        bool
}

// automation returns a service's host names, backups, followed image, scaling and hooks.
func (s *source) automation(ctx context.Context, svc swarm.Service) (all []automatic) {
	all = s.routes(ctx, svc)
	serviceLabels := svc.Spec.Labels
	// add adds a line if the first label is set. The arguments are pairs of a label and a format for its value.
	add := func(name string, pairs ...string) {
		var parts []string
		for i := 0; i < len(pairs) && serviceLabels[pairs[0]] != ""; i += 2 {
			if value := serviceLabels[pairs[i]]; value != "" {
				parts = append(parts, strings.Replace(pairs[i+1], "%s", value, 1))
			}
		}
		if parts != nil {
			all = append(all, automatic{Name: name, Text: strings.Join(parts, ", ")})
		}
	}
	add("Backups", labels.Backup, "%s", labels.Timezone, "%s", labels.BackupTarget, "to %s")
	add("New images", labels.Follow, "checked every "+shortDuration(labels.Parse(serviceLabels).Follow), labels.FollowAge,
		"used after %s", labels.FollowWindow, "%s")
	add("Scale", labels.Scale, "%s tasks", labels.ScaleCPU, "at %s CPU", labels.ScaleMemory, "at %s memory",
		labels.ScaleRequests, "at %s requests a second", labels.ScaleIdle, "none after %s without requests")
	add("Before updates", labels.HookPre, "%s")
	add("After updates", labels.HookPost, "%s")
	return all
}

func shortDuration(d time.Duration) string {
	if d%time.Hour == 0 {
		return fmt.Sprintf("%d h", d/time.Hour)
	}
	return fmt.Sprintf("%d min", d/time.Minute)
}

// routes returns the addresses at which the gateway serves a service, and the labels that it does not understand.
func (s *source) routes(ctx context.Context, svc swarm.Service) (all []automatic) {
	if !routed(svc) {
		return nil
	}
	gateway, err := readDetails[skepapi.GatewayStatus](ctx, s, pathGateway)
	if err != nil {
		return []automatic{{Name: "Host names", Text: "not known: " + message(err)}}
	}
	if !gateway.Enabled {
		if host := svc.Spec.Labels[labels.HTTPHost]; host != "" {
			all = append(all, automatic{Name: "Host name", Text: host + " is not served before: skep gateway enable", Bad: true})
		}
		return all
	}
	for _, service := range gateway.Services {
		if service.ID != svc.ID {
			continue
		}
		for _, u := range service.URLs {
			if _, pattern, isRegexp := strings.Cut(u.URL, "://~"); isRegexp { // "~" marks a host that is a regexp
				all = append(all, automatic{Name: "Host names", Text: pattern})
				continue
			}
			line := automatic{Name: "Address", URL: u.URL}
			if c := u.Certificate; c != nil && c.Expires.IsZero() {
				line.Text, line.Bad = "no certificate yet: "+cmp.Or(c.Error, "it is being ordered"), c.Error != ""
			} else if c != nil {
				line.Text, line.Bad = strings.TrimSuffix("certificate until "+c.Expires.Format(time.DateOnly)+"; "+c.Error, "; "), c.Error != ""
			}
			all = append(all, line)
		}
		if service.Requests != nil {
			hour := service.Requests.Hour
			all = append(all, automatic{Name: "Requests", Text: fmt.Sprintf("%d in the last hour, %d with status 5xx, 95 %% in %s",
				hour.Count, hour.ServerErrors, latencyText(hour.P95))})
		}
		for _, problem := range service.Problems {
			all = append(all, automatic{Name: "Problem", Text: problem, Bad: true})
		}
	}
	return all
}

// latencyText returns a percentile of skepapi.RequestSummary, or "" if there is none. A negative d means
// that the requests took longer than -d.
func latencyText(d time.Duration) string {
	switch {
	case d == 0:
		return ""
	case d < 0:
		return fmt.Sprintf(">\u00a0%g\u00a0s", -d.Seconds())
	case d < time.Second:
		return fmt.Sprintf("≤\u00a0%d\u00a0ms", d.Milliseconds())
	}
	return fmt.Sprintf("≤\u00a0%g\u00a0s", d.Seconds())
}
