package scenarios

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/test/hosts/fixtures/await"
	"github.com/skep-dev/skep/test/hosts/fixtures/tenant"
)

func TestTheRestoreCheckFindsABackupThatDoesNotStart(t *testing.T) {
	inMall(t, "m1 w1", mallVersion{cleaning: "exit 1"}, func(m mall) {
		tasks := m.taskIDs("live")
		m.Do("m1", "backup run live_db")
		m.Says("was restored and started in", "m1", "backup check live")
		contains(t, m.Try("m1", "status").Out, "Restores", "ago, started in")
		m.hasOnly("live")

		m.Do("m1", "exec live_db.1 touch /d/torn")
		m.Do("m1", "backup run live_db")
		m.Do("m1", "backup check")
		m.Refused(1, "invalid page", "m1", "backup check live")
		await.Warning(m.Fleet, "m1", true, "the backup of stack live does not start", "live_db")
		m.hasOnly("live")

		reader := tenant.Of(m.Fleet, "m1", "reader")
		m.Do("m1", "access socket --role read "+reader.Socket)
		if text := reader.Answers(200, "GET", "/skep/stacks", "") + reader.Try("status --all").Out; strings.Contains(text, "invalid page") {
			t.Errorf("the role read gets the output of a task:\n%s", text)
		}

		m.Do("m1", "exec live_db.1 rm /d/torn")
		m.Do("m1", "backup run live_db")
		m.Do("m1", "backup check live")
		await.Warning(m.Fleet, "m1", false, "does not start")
		if m.taskIDs("live") != tasks {
			t.Error("the check has changed the tasks of its stack")
		}
	})
}

func TestARestoreCheckWithoutRoomSaysSo(t *testing.T) {
	inMall(t, "m1", mallVersion{}, func(m mall) {
		m.Do("m1", "backup run live_db")
		m.Do("m1", "node update --availability pause m1")

		m.Refused(1, "memory to spare", "m1", "backup check live")
		contains(t, m.Try("m1", "status").Out, "cannot run: ")
		await.Warning(m.Fleet, "m1", false, "does not start")
		m.hasOnly("live")
	})
}

func TestTheSwarmChecksBackupsByItself(t *testing.T) {
	inMall(t, "m1", mallVersion{}, func(m mall) {
		check := func() cluster.RestoreCheck {
			var all []skepapi.StackStatus
			if err := m.Call("m1", "GET", "/skep/stacks", nil, &all); err != nil {
				t.Fatal(err)
			}
			return all[0].RestoreCheck
		}

		m.Do("m1", "backup run live_db")
		m.Skep("machine", "stop", "m1") // a day passes faster so
		time.Sleep(25 * time.Hour)
		m.Skep("machine", "start", "m1")

		time.Sleep(15 * time.Minute)
		if c := check(); c.Worked.IsZero() || c.Took == 0 {
			t.Fatalf("the check is %+v", c)
		}
	})
}
