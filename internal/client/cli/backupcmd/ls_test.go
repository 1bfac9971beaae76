package backupcmd

import (
	"testing"

	"github.com/skep-dev/skep/internal/cluster"
)

func TestAFailedDumpIsListedWithTheMessageOfItsCommand(t *testing.T) {
	b := cluster.Backup{State: cluster.BackupFailed, Err: "the dump command has exited with 2", Output: "Access denied\nfor root\n"}
	if got, want := backupState(b), "failed: the dump command has exited with 2: Access denied for root"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
