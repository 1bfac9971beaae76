package migrate

import (
	"fmt"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/image"

	"github.com/skep-dev/skep/internal/specs/labels"
)

func TestThePlanSaysWhatHappensToUnits(t *testing.T) {
	command := func(property, line string) string {
		return fmt.Sprintf("%s={ path=%s ; argv[]=%s ; ignore_errors=no }\n", property, strings.Fields(line)[0], line)
	}
	const running = "SubState=running\n"
	for _, c := range []struct{ properties, differs, blocks string }{
		{running + command("ExecStart", "/usr/bin/agent --group docker --dir /var/lib/docker"), "", ""},
		{"Requires=system.slice docker.socket\n", "not restarted", ""},
		{command("ExecStop", "/usr/bin/docker compose down -v"), "not restarted", ""},
		{running + command("ExecStart", "/bin/sh -c cd /srv && docker-compose up"), "is restarted", ""},
		{running + command("ExecStop", "docker compose down --remove-orphans") + command("ExecStop", "/bin/rm -v x"), "is restarted", ""},
		{running + command("ExecStop", "docker compose -p a down -v") + command("ExecStop", "/bin/true"), "", "delete volumes"},
		{running + command("ExecStartPre", "/usr/bin/docker-compose down -t 5 --volumes"), "", "delete volumes"},
		{running + command("ExecStart", "/usr/bin/docker run --rm -v a:/a db"), "is restarted", ""},
		{running + command("ExecStart", "/usr/bin/docker run -v a:/a db"), "", "second copy"},
		{"BindsTo=docker.service\n", "", "to Requires="},
	} {
		shown := "Id=docker.service\nRequires=docker.socket\n\n" + c.properties + "Id=app.service"
		r := &report{}
		r.reviewUnits(&node{host: &host{systemd: systemd{units: only(parseUnits(strings.Split(shown, "\n")), unit.usesDocker)}}})
		if !says(r.differs, c.differs) || !says(r.blocks, c.blocks) {
			t.Errorf("%s%+v", c.properties, r)
		}
	}
}

func TestDependenciesStayWithinAProject(t *testing.T) {
	member := func(project, service, health, dependsOn string) string {
		return fmt.Sprintf(`{"Name":"/%s-%s","HostConfig":{},"State":{"Running":true,"Health":{"Status":%q}},
			"Config":{"Labels":{%q:%[1]q,%[5]q:%[2]q,%[6]q:%[7]q}}}`,
			project, service, health, composeProject, composeService, composeDependsOn, dependsOn)
	}
	n := decode[*node](t, `{"Containers":[`+strings.Join([]string{
		member("a", "app", "", "db:service_healthy:false,sick:service_healthy,cache,gone:service_started"),
		member("a", "db", "healthy", ""), member("a", "sick", "unhealthy", ""), member("a", "cache", "healthy", ""),
		member("b", "db", "healthy", ""),
	}, ",")+`]}`)
	n.Containers[0].HostConfig.NetworkMode = "container:vpn"
	if got := fmt.Sprint(n.dependencies(n.Containers[0])); got != "map[a-cache:false a-db:true a-sick:false vpn:false]" {
		t.Error(got)
	}
}

func TestUnusedImagesAreCopiedUnlessFromARegistry(t *testing.T) {
	for _, c := range []struct {
		tag, digest, store string
		copied             bool
	}{
		{"host:5000/app:1", "host:5000/app@sha256:1", "", false},
		{"mine:1", "host:5000/app@sha256:1", "", true},
		{"app:1", "app@sha256:1", "io.containerd.snapshotter.v1", true},
		{"<none>:<none>", "<none>@<none>", "io.containerd.snapshotter.v1", false},
	} {
		n, r := &node{}, &report{}
		n.info.DriverStatus = [][2]string{{"driver-type", c.store}}
		n.images = []image.Summary{{RepoTags: []string{c.tag}, RepoDigests: []string{c.digest}}}
		r.reviewImages(&inventory{}, n)
		if n.needsCopy(&inventory{}, n.images[0]) != c.copied || (len(r.differs) == 0) != c.copied {
			t.Errorf("%+v: the plan says %q", c, r.differs)
		}
	}
}

func TestSubnetsAreCheckedAgainstAllHosts(t *testing.T) {
	for _, c := range []struct {
		subnet        string
		ingress       bool
		differs, same string
	}{
		{"10.255.0.0/16", true, "new subnet", ""},
		{"172.31.0.0/24", true, "new subnet", ""},
		{"172.20.0.0/16", true, "", ""},
		{"10.0.1.0/24", false, "", "(10.0.0.0/16)"},
		{"172.31.0.0/24", false, "", "(172.31.0.2/32)"},
		{"10.1.0.0/24", false, "", ""},
	} {
		inv := decode[*inventory](t, fmt.Sprintf(`{"Swarm":{},"Nodes":[{"HostSubnets":["10.0.0.0/16"]},{"HostSubnets":["172.31.0.2/32"]}],
			"Networks":[{"Driver":"overlay","Ingress":%t,"IPAM":{"Config":[{"Subnet":%q}]}}]}`, c.ingress, c.subnet))
		r := &report{}
		if r.reviewSubnets(inv); !says(r.differs, c.differs) || !says(r.same, c.same) {
			t.Errorf("%+v: %+v", c, r)
		}
		if got := inv.initOptions().Spec.Labels[labels.AvoidSubnets]; got != "10.0.0.0/16,172.31.0.2/32" {
			t.Errorf("the swarm avoids %q", got)
		}
	}
}
