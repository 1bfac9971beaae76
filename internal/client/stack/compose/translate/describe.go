package translate

import (
	"slices"
	"strconv"
	"strings"

	"github.com/skep-dev/skep/internal/api/compose"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// Describe returns the services of a stack from the reader in their order, without HasData, and the cluster.Survey.Site.
// It changes nothing.
func Describe(stack *compose.Stack, stored skepapi.DeployInput) (services []cluster.SurveyedService, site cluster.StackSite) {
	for i := range stack.Services {
		s := &stack.Services[i]
		d := cluster.SurveyedService{Name: s.Name, HostNames: hostsOf(s), Backup: s.Spec.Labels[labels.Backup]}
		if s.Build == nil {
			d.Image = s.Spec.TaskTemplate.ContainerSpec.Image
		}
		for _, port := range targetPorts(s) {
			d.Ports = append(d.Ports, uint16(port))
		}
		for _, exposed := range s.Expose {
			if port, err := strconv.ParseUint(strings.TrimSuffix(exposed, "/tcp"), 10, 16); err == nil {
				d.Ports = append(d.Ports, uint16(port))
			}
		}
		slices.Sort(d.Ports)
		d.Ports = slices.Compact(d.Ports)
		services = append(services, d)
	}
	t := &translator{Facts: Facts{Stored: stored}, stack: stack}
	t.applySiteExtension()
	if s, err := t.siteService(); err == nil {
		site.Service, site.Port = s.Name, uint16(t.sitePort(s))
	}
	site.HostName = stored.DefaultHost
	return services, site
}
