package daemon

import "testing"

func TestDeployFromGitIsKilledBeforeTasks(t *testing.T) {
	if req, err := jobContainer("socket"); err != nil || req.HostConfig.OomScoreAdj != 1000 {
		t.Errorf("OOM score %d, %v", req.HostConfig.OomScoreAdj, err)
	}
}
