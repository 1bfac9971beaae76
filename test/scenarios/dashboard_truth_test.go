package scenarios

import (
	"net/http"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/await"
	"github.com/skep-dev/skep/test/hosts/fixtures/browser"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

func TestADrainedNodeNamesTheDataThatItStillHas(t *testing.T) {
	inDashboard(t, "m1 w1", func(t *testing.T, f *fleet.Fleet, b *browser.Browser) {
		f.Do("m1", "node update --availability pause m1")
		f.Do("m1", "service create --name db --keep-data --mount src=rows,dst=/d"+volumeHolder)
		f.Prints("m1", "volume ls --nodes", "rows")
		f.Do("m1", "service scale db=0")

		f.Do("m1", "node update --availability drain w1")
		b.Open("/ui/nodes/w1")
		b.Sees("No task runs here", "rows (db)", "skep volume move")
		b.Lacks("can be stopped")

		f.Do("m1", "node update --availability active m1")
		f.Do("m1", "volume move rows m1")
		b.Sees("The host can be stopped")
	})
}

func TestAServiceReturnsToTheDataThatItHasLeftBehind(t *testing.T) {
	inDashboard(t, "m1 w1", func(t *testing.T, f *fleet.Fleet, b *browser.Browser) {
		f.Do("m1", "swarm update --keep-data=false")
		f.Do("m1", "node update --availability pause m1")
		f.Do("m1", "service create --name db --mount src=rows,dst=/d"+volumeHolder)
		f.Do("m1", "exec db.1 sh -c", "echo orders >/d/file")
		f.Prints("m1", "volume ls --nodes", "rows")
		f.Do("m1", "node update --availability active m1")
		f.Do("m1", "node update --availability drain w1")
		await.Warning(f, "m1", true, "without the data")

		b.Open("/ui/volumes")
		b.Row("rows", "w1", "db has started on m1 without this data").Press("Remove")
		b.Sees("The volume on m1 does not have this data")

		b.Open("/ui/volumes")
		b.Row("rows", "without this data").Press("Use this data")
		b.Sees("This did not work", "activate it first")

		f.Do("m1", "node update --availability active w1")
		b.Open("/ui/volumes")
		b.Row("rows", "without this data").Change("Use this data", "skep volume move --existing rows w1", "Use this data")
		await.TaskOn(f, "m1", "db", "w1")
		f.OutputIs("orders", "m1", "exec db.1 cat /d/file")
	})
}

func TestAStackThatAUserCannotSeeHasNoPages(t *testing.T) {
	inDashboard(t, "m1", func(t *testing.T, f *fleet.Fleet, admin *browser.Browser) {
		f.Do("m1", "stack deploy -c "+f.File("services: {web: {image: busybox, command: sleep 1d}}")+" bank")
		ann := browser.Dashboard(f, "m1", "ann", "--role operate --stack shop")

		for name, b := range map[string]*browser.Browser{"nothing": admin, "bank": ann} {
			for _, tab := range []string{"settings", "releases", "logs", "backups", "hostnames"} {
				b.Load("/ui/stacks/" + name + "/" + tab)
				b.WantStatus(http.StatusNotFound)
			}
		}
	})
}
