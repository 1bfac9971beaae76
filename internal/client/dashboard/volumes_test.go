package dashboard

import (
	"net/url"
	"strings"
	"testing"
)

// swarmWithVolumes has volumes on both nodes and on a removed one, and a cluster volume.
func swarmWithVolumes() *daemon {
	d := swarmOfTwo()
	d.answers["/nodes/n1"] = `{"ID":"n1","Description":{"Hostname":"manager1"}}`
	d.answers["/containers/json"], d.answers["/images/json"] = "[]", "[]"
	d.answers["/volumes"] = `{"Volumes":[{"Name":"uploads","Driver":"local","Mountpoint":"/var/uploads"},{"Name":"shared","Driver":"csi.example"}]}`
	d.answers["/skep/volumes"] = `[
		{"Name":"uploads","NodeID":"n1","Node":"manager1","Size":-1,"Services":["shop_web"],"OnDrain":"leaves","LastBackup":"2026-01-02T03:04:05Z"},
		{"Name":"orders","NodeID":"n1","Node":"manager1","Size":-1,"Services":["shop_db"],"OnDrain":"moves","Kept":true},
		{"Name":"thumbs","NodeID":"n2","Node":"worker1","Size":-1,"Services":["shop_web"],"OnDrain":"leaves","Note":"node is down"},
		{"Name":"archive","NodeID":"n9","Node":"worker9","Size":-1,"Note":"node was removed"}]`
	return d
}

func omits(t *testing.T, text string, unwanted ...string) {
	t.Helper()
	for _, u := range unwanted {
		if strings.Contains(text, u) {
			t.Errorf("%q is in\n%s", u, text)
		}
	}
}

func TestTheVolumesOfAllNodesAreListed(t *testing.T) {
	b := open(t, swarmWithVolumes())
	_, page := b.get("/ui/volumes")
	contains(t, page, "5 volumes", `<a href="/ui/nodes/n2">worker1</a>`, `<a href="/ui/services/s1">shop_web</a>`, "2026-01-02T03:04:05Z",
		"never", "node is down", "stays with its service", "shop_db", "worker9", "csi.example")
	omits(t, page, "/var/uploads", "/ui/nodes/n9")
	_, page = b.get("/ui/volumes?q=worker1")
	contains(t, page, "thumbs")
	omits(t, page, "uploads", "shared")
	_, page = b.get("/ui/search?q=thumbs")
	contains(t, page, `href="/ui/volumes?q=thumbs"`)
	_, page = b.get("/ui/services/s1")
	contains(t, page, "uploads", "thumbs", "2026-01-02T03:04:05Z")
	omits(t, page, "orders")
}

func TestSizesAreReadOnceAndInTheBackground(t *testing.T) {
	d := swarmWithVolumes()
	d.sizes = make(chan string, 1)
	b := open(t, d)
	_, page := b.get("/ui/volumes") // while the nodes have not answered
	contains(t, page, "uploads")
	d.sizes <- `[{"Name":"uploads","NodeID":"n1","Size":2097152},{"Name":"thumbs","NodeID":"n2","Size":-1}]`
	page = b.await("/ui/volumes", "2 MiB")
	omits(t, page, "-1 B")
	d.sizes <- "[]"
	for range 20 {
		b.renew()
		_, page = b.get("/ui/volumes")
		contains(t, page, "2 MiB")
	}
}

func TestADrainNamesTheDataThatItLeavesBehind(t *testing.T) {
	b := open(t, swarmWithVolumes())
	_, page := b.get("/ui/nodes/n1")
	contains(t, page, "without it: uploads (shop_web).")
	_, plan := b.send("/ui/nodes/n1/availability", url.Values{"availability": {"drain"}})
	contains(t, plan, "without it: uploads (shop_web).", "move with their services: orders (shop_db).")
}

func TestASecondWriterOnAKeptVolumeIsAQuestion(t *testing.T) {
	for mount, asks := range map[string]bool{`"Source":"orders"`: true, `"Source":"orders","ReadOnly":true`: false, `"Source":"uploads"`: false} {
		d := swarmWithVolumes()
		d.answers["/services/s1"] = `{"ID":"s1","Spec":{"Name":"shop_db","Mode":{"Replicated":{"Replicas":1}},
			"TaskTemplate":{"ContainerSpec":{"Mounts":[{"Type":"volume","Target":"/data",` + mount + `}]}}}}`
		b := open(t, d)
		b.get("/ui/volumes")
		_, plan := b.send("/ui/services/s1/scale", url.Values{"replicas": {"2"}})
		if contains(t, plan, "Scale shop_db"); strings.Contains(plan, "Can 2 replicas safely write to") != asks {
			t.Errorf("with %s the page asks: %t", mount, !asks)
		}
	}
}

func TestAServiceThatWaitsForItsVolumeHasNotFailed(t *testing.T) {
	d := swarmOfTwo()
	task := `{"ID":"t2","ServiceID":"s1","Slot":2,"DesiredState":"running","Status":{"State":"pending","Err":"waits for volume orders, which is being moved"}}`
	d.answers["/tasks"], d.answers["/tasks/t2"], d.answers["/nodes"] = "["+task+"]", task, "[]"
	d.answers[pathProblemList] = "[]"
	b := open(t, d)
	for _, path := range []string{"services", "services/s1", "tasks", "tasks/t2"} {
		_, page := b.get("/ui/" + path)
		contains(t, page, "waits for volume orders")
		omits(t, page, `href="#i-bad"`)
	}
}
