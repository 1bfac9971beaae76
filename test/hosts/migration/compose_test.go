//go:build root

package migration

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/cloud"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

// TestMigrateComposeUnits moves a host on which systemd runs Compose projects, with the programs of this build.
func TestMigrateComposeUnits(t *testing.T) {
	onlyInLongRun(t)
	fleet.Parallel(t)
	cloud.Run(t, func(t *testing.T) {
		d := newDockerHosts(t, map[string]any{}, "a")
		d.step("Docker", startProjects)
		d.step("run", moveProjects)
		d.step("undo", returnProjects)
		d.step("reboot", rebootProjects)
	})
}

// projectsServe checks that both projects run on their data, and that no app started before its database.
func projectsServe(d *dockerHosts, engine string) {
	d.T.Helper()
	d.awaits("a", "docker version -f {{.Server.Platform.Name}} | grep -qi skep && echo skep || echo Docker", engine)
	d.awaits("a", "systemctl is-active shop blog", "active\nactive")
	for _, project := range []string{"shop", "blog"} {
		d.awaits("a", "docker exec "+project+"-app-1 sh -c 'wget -qO- db/anonymous/row db/named/row; ls /named /sys/class/net | grep -e early -e eth'",
			"1\n1\neth0\neth1")
	}
}

// partialImage makes busybox what a pull leaves in containerd's store: an index whose other platforms are missing.
const partialImage = `mkdir /run/image; cd /run/image; docker save busybox | tar -x; rm manifest.json
own=$(sed -E 's/.*"manifests":\[\{(.*"size":[0-9]+).*/\1/' index.json) type='"mediaType":"application/vnd.oci.image.index.v1+json"'
platform='{%s,"platform":{"os":"linux","architecture":"%s"}}'
printf "{\"schemaVersion\":2,$type,\"manifests\":[$platform,$platform]}" \
	"$(echo "$own" | sed -E 's/sha256:.{8}/sha256:00000000/')" s390x "$own" "$(dpkg --print-architecture)" >list
sum=$(sha256sum list | cut -c -64)
printf '{"schemaVersion":2,"manifests":[{%s,"digest":"sha256:%s","size":%s,"annotations":{"io.containerd.image.name":"%s"}}]}' \
	"$type" $sum $(wc -c <list) docker.io/library/busybox:latest >index.json
mv list blobs/sha256/$sum; tar -c * | docker load; docker inspect -f {{.Id}} busybox | grep $sum`

func startProjects(d *dockerHosts) {
	if os.Getenv("SKEP_DOCKER_STORE") == "containerd" {
		d.on("a", partialImage)
	}
	d.on("a", filepath.Join(fleet.Repo(), "test/hosts/migration/testdata/compose-units.sh ")+fleet.Built("cli-plugins"))
	for _, project := range []string{"shop", "blog"} {
		d.awaits("a", "docker exec "+project+"-db-1 sh -c 'echo 1 | tee /v/anonymous/row /v/named/row'", "1")
	}
	projectsServe(d, "Docker")
	// hasty does not declare that it needs db. picky cannot start without its directory.
	d.on("a", `mkdir /etc/picky
		docker run -d --name hasty --stop-signal KILL --network shop_default busybox sh -c 'nc -w 5 db 80 </dev/null && sleep 1d'
		docker run -d --name picky --stop-signal KILL --mount type=bind,src=/etc/picky,dst=/p busybox sleep 1d
		docker commit picky unused:1; nft add table ip docker-bridges`)
}

func moveProjects(d *dockerHosts) {
	d.Shows("skep migrate run deploy@a", "unit wrapped.service is restarted",
		"unit shop.service uses skep from now on", "unit blog.service is restarted", "skep serves.")
	projectsServe(d, "skep")
	d.Shows("unset SKEP_HOST; skep context show; skep run --rm --pull never unused:1 echo copied", "skep-a", "copied")
	d.on("a", "! nft list table ip docker-bridges")
	before := d.on("a", "docker ps -q -f name=shop")
	if d.on("a", "docker compose -f /etc/project/compose.yml -p shop up -d >/dev/null 2>&1; docker ps -q -f name=shop") != before {
		d.T.Error("Compose replaced the containers of an unchanged project")
	}
}

// returnProjects shows that an undo ends although a container cannot start. Docker has lost those of blog to its unit.
func returnProjects(d *dockerHosts) {
	d.on("a", "rmdir /etc/picky; docker create --name late busybox true; "+
		"echo 'services: {app: {environment: [V=2]}}' | docker compose -f /etc/project/compose.yml -f - -p shop up -d")
	d.Fails("skep migrate undo deploy@a", "container late was created after the move", "shop-app-1 was changed after the move",
		"container picky: ", "The migration is undone")
	projectsServe(d, "Docker")
	d.awaits("a", "docker inspect -f {{.State.Status}} hasty; find /etc/systemd/system -name 'skep-*.conf'", "running")
	d.Shows("unset SKEP_HOST; skep context show", "default")
	d.Shows("skep -H ssh://root@a version -f {{.Server.Platform.Name}}", "skep") // both engines run
	d.on("a", "docker rm -f picky hasty")
}

// rebootProjects cuts the power in the switch, and after it.
func rebootProjects(d *dockerHosts) {
	reboot := func() {
		d.Skep("machine", "kill", "a")
		d.Skep("machine", "start", "a")
		d.awaits("a", "systemctl is-active server.target", "active")
	}
	d.Interrupt("skep migrate run root@a", "Docker has stopped")
	reboot()
	d.awaits("a", "systemctl is-active shop blog", "inactive\ninactive")
	d.Shows("skep migrate run root@a", "skep serves.")
	d.Shows("skep migrate finish root@a", "Keep Docker's packages", "blog.service, shop.service")
	reboot()
	projectsServe(d, "skep")
	d.on("a", "! test -e /run/containerd/containerd.sock") // Docker would take it for containerd's
}
