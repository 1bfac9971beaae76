package translate

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/specs/labels"
	"github.com/skep-dev/skep/internal/specs/route"
)

var hostLike = regexp.MustCompile(`[a-zA-Z0-9*][a-zA-Z0-9.-]*`)

// renameHosts replaces the host names in the files of a preview. The shortest becomes the preview's own, and the others
// names below that.
func (t *translator) renameHosts() {
	own := t.Stored.Preview.HostName
	var hosts []string
	for i := range t.stack.Services {
		hosts = append(hosts, hostsOf(&t.stack.Services[i])...)
	}
	slices.SortFunc(hosts, func(a, b string) int { return cmp.Or(cmp.Compare(len(a), len(b)), cmp.Compare(a, b)) })
	renamed := map[string]string{}
	for _, host := range hosts {
		switch below, isBelow := strings.CutSuffix(host, "."+hosts[0]); {
		case host == own || strings.HasSuffix(host, "."+own): // the files use ${SKEP_HOST}
		case host == hosts[0] && !slices.Contains(hosts, own):
			renamed[host] = own
		case isBelow:
			renamed[host] = below + "." + own
		default:
			renamed[host] = strings.ReplaceAll(host, ".", "-") + "." + own
		}
	}
	for _, s := range t.stack.Services {
		for label, value := range route.Labels(s.Spec.Labels) {
			if label == labels.HTTPHost || label == labels.HTTPMainHost || strings.HasSuffix(strings.ToLower(label), ".rule") {
				s.Spec.Labels[label] = hostLike.ReplaceAllStringFunc(value, func(word string) string { return cmp.Or(renamed[strings.ToLower(word)], word) })
			} else if strings.Contains(strings.ToLower(label), ".tls.domains") {
				delete(s.Spec.Labels, label)
			}
		}
	}
}

// fitPreview puts a service of a preview behind the login, and takes away its published ports, schedule and backups.
func (t *translator) fitPreview(s *compose.Service) {
	own := s.Spec.Labels
	if len(hostsOf(s)) > 0 {
		own[labels.HTTPLogin] = t.Stored.Preview.Login
		t.chooseIssuer(s)
	}
	if ports := targetPorts(s); len(ports) > 0 && own[labels.HTTPHost] != "" && own[labels.HTTPPort] == "" {
		own[labels.HTTPPort] = strconv.Itoa(int(ports[0])) // the gateway's default, which goes with the ports
	}
	if e := s.Spec.EndpointSpec; e != nil && len(e.Ports) > 0 {
		unpublish(s, func(swarm.PortConfig) bool { return true })
		t.warn("service %s: a preview publishes no ports", s.Name)
	}
	if _, isCronjob := labels.ParseCronjob(own); isCronjob || own[labels.Schedule] != "" {
		own[labels.Schedule], own[labels.SchedulePaused] = cmp.Or(own[labels.Schedule], "@yearly"), "true"
		t.warn("service %s: its schedule is paused in a preview", s.Name)
	}
	maps.DeleteFunc(own, func(label, _ string) bool {
		return strings.HasPrefix(label, labels.Backup) || strings.HasPrefix(label, "swarm.cronjob.")
	})
}
