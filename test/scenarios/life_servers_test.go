package scenarios

import (
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/test/hosts/fixtures/apiclient"
	"github.com/skep-dev/skep/test/hosts/fixtures/await"
)

// onDataNodes is the constraint of the database. Between steps, only the last node meets it.
const onDataNodes = "node.labels.data==yes"

// recoverServer cuts the power of the database's server, recovers it on m1, and moves the database back.
func (l *life) recoverServer() {
	lost := l.dataNode()
	if lost == "m1" {
		return
	}

	l.Do("m1", "node update --label-add data=yes m1")
	time.Sleep(100*time.Second + l.moment())
	l.checkWrites()

	l.note("  %s loses power", lost)
	l.Skep("machine", "kill", lost)
	l.Prints("m1", "service ps --no-trunc shop_db", "skep node recover "+lost)
	l.excuseLosses(l.must("node recover --yes " + lost))
	await.TaskOn(l.Fleet, "m1", "shop_db", "m1")
	l.checkWrites()

	l.Skep("machine", "start", lost)
	await.Warning(l.Fleet, "m1", true, "service shop_db: only the volume")
	time.Sleep(10 * time.Second)
	for _, v := range apiclient.List[skepapi.NodeVolume](l.Fleet, "m1", "/skep/volumes") {
		if v.Node == lost && strings.Contains(v.Name, ".replaced-") {
			l.must("volume rm --node " + lost + " " + v.Name)
		}
	}

	l.Do("m1", "node update --label-rm data m1")
	await.TaskOn(l.Fleet, "m1", "shop_db", lost)
	l.awaitRecovery()
}

// restoreToTime restores all data of the stack as it was before the last write.
func (l *life) restoreToTime() {
	time.Sleep(6 * time.Minute)
	if strings.Contains(l.Do("m1", "backup ls shop_db"), "a new volume shop_"+l.live.volume+" has replaced") {
		l.must("backup accept shop_db") // a restore skips the backups of a new volume until then
	}

	then := time.Now().UTC().Format(time.RFC3339)
	time.Sleep(2 * time.Second)
	l.checkWrites()

	l.excuseLosses(l.must("backup restore shop --time " + then))
	l.awaitRecovery()
}
