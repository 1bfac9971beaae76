package dashboard

import (
	"net/url"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/cluster"
)

func TestNodesHaveTheirDisks(t *testing.T) {
	d := swarmOfTwo()
	d.answers["/skep/disks"] = `[{"NodeID":"n1","Size":10737418240,"Free":1073741824,"Warning":"volumes take <8 GiB>","Details":{"Images":3145728}},
		{"NodeID":"n2","Err":"the node is down"}]`
	b := open(t, d)
	contains(t, b.await("/ui/nodes", "9 GiB of 10 GiB"), "volumes take &lt;8 GiB&gt;", "not known")
	b.await("/ui/nodes/n1", "<dd>3 MiB</dd>")
}

func TestContainersAndImagesIncludeThoseOfTasksOnOtherNodes(t *testing.T) {
	d := swarmOfTwo()
	task := func(id, node, image string) string {
		return `{"ID":"` + id + `","ServiceID":"s1","NodeID":"` + node + `","Status":{"State":"running"},"Spec":{"ContainerSpec":{"Image":"` + image + `"}}}`
	}
	d.answers["/tasks"] = "[" + task("t1", "n1", "nginx") + "," + task("t2", "n2", "nginx@sha256:00") + "," + task("t3", "n2", "redis:7") + "]"
	d.answers["/containers/json"], d.answers["/images/json"] = "[]", `[{"Id":"sha256:0123","RepoTags":["nginx:latest"]}]`
	b := open(t, d)
	_, page := b.get("/ui/containers")
	contains(t, page, "/ui/tasks/t2/terminal", ">worker1<")
	omits(t, page, "/ui/tasks/t1")
	_, page = b.get("/ui/images")
	contains(t, page, ">manager1, worker1<", ">redis:7<", ">worker1<")
}

func TestADrainOfTheLastNodeNamesTheServicesThatItStops(t *testing.T) {
	_, page := open(t, swarmOfTwo()).get("/ui/nodes/n1") // the other node is down
	contains(t, page, "The drain stops shop_web")
}

func TestADrainEndsWhileTheGatewayStays(t *testing.T) {
	for image, want := range map[string]string{"nginx": "Draining: 1 task", cluster.GatewayImage + ":latest": "Drained: only the gateway"} {
		d := swarmOfTwo()
		d.answers["/nodes"] = strings.Replace(d.answers["/nodes"], "active", "drain", 1)
		d.answers["/tasks"] = `[{"ID":"t1","NodeID":"n1","Status":{"State":"running"},"Spec":{"ContainerSpec":{"Image":"` + image + `"}}}]`
		_, page := open(t, d).get("/ui/nodes/n1")
		contains(t, page, want)
	}
}

func TestTheRemovalOfANodeNamesTheFirewallRulesThatStay(t *testing.T) {
	d := swarmOfTwo()
	d.answers["/nodes/n2"] = `{"ID":"n2","Spec":{"Labels":{"skep.ssh":"root@worker1"}},"Status":{"Addr":"192.0.2.2"}}`
	b := open(t, d)
	b.get("/ui/nodes")
	plan, _ := b.confirm("/ui/nodes/n2/remove", url.Values{})
	contains(t, plan, "keep admitting 192.0.2.2")
}

func TestADrainLastsUntilTheDataHasMoved(t *testing.T) {
	d := swarmWithVolumes()
	d.answers["/nodes"] = strings.Replace(d.answers["/nodes"], "active", "drain", 1)
	d.answers["/tasks"] = "[]"
	d.answers["/skep/transfers"] = `[{"ID":"m1","Source":"` + string(cluster.FromNode) + `","Volumes":[{"Name":"orders"}],
		"FromID":"n1","From":"manager1","To":"worker1","Phase":"stopping","Copied":1048576,"Total":4194304}]`
	b := open(t, d)

	const progress = "Moving orders from manager1 to worker1: 1 MiB of 4 MiB"
	_, page := b.get("/ui/nodes/n1")
	contains(t, page, progress, "Keep the host running")
	omits(t, page, "can be stopped", ">drained<")

	_, page = b.get("/ui/nodes")
	contains(t, page, ">draining<")

	_, page = b.get("/ui/volumes")
	contains(t, page, progress)
}

func TestADrainedHostIsNotCalledSafeWhileItsVolumesAreUnknown(t *testing.T) {
	d := swarmOfTwo()
	d.answers["/nodes"] = strings.Replace(d.answers["/nodes"], "active", "drain", 1)
	d.answers["/tasks"] = "[]"
	delete(d.answers, "/skep/volumes")

	_, page := open(t, d).get("/ui/nodes/n1")
	omits(t, page, "can be stopped")
}

func TestADrainAnnouncesOnlyTheMovesThatCanHappen(t *testing.T) {
	drain := func(d *daemon) string {
		b := open(t, d)
		b.get("/ui/nodes")
		_, plan := b.send("/ui/nodes/n1/availability", url.Values{"availability": {"drain"}})
		return plan
	}

	d := swarmWithVolumes() // the other node is down
	d.answers["/skep/volumes"] = strings.Replace(d.answers["/skep/volumes"], `"Kept"`, `"DrainObstacle":"there is no other active node","Kept"`, 1)
	plan := drain(d)
	contains(t, plan, "The drain stops shop_web", "orders (shop_db) cannot move")
	omits(t, plan, "to other nodes", "move with their services")

	d = swarmWithVolumes()
	d.answers["/nodes"] = strings.Replace(d.answers["/nodes"], `"down"`, `"ready"`, 1)
	contains(t, drain(d), "These services move to other nodes: shop_web.")
}

func TestLabelsLoseTheSpacesAroundTheEqualsSign(t *testing.T) {
	d := swarmWithVolumes()
	b := open(t, d)
	b.get("/ui/nodes")

	b.confirm("/ui/nodes/n1/labels", url.Values{"labels": {" disk = fast ssd "}})
	contains(t, d.sent(t, "POST /nodes/n1/update"), `"disk":"fast ssd"`)

	b.confirm("/ui/services/s1/update", url.Values{"labels": {"team = a"}})
	contains(t, d.sent(t, "POST /services/s1/update"), `"team":"a"`)

	_, answer := b.send("/ui/nodes/n1/labels", url.Values{"labels": {" = ssd"}})
	contains(t, answer, "has no name")
}
