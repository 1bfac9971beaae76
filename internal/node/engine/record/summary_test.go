package record

import (
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	apinetwork "github.com/moby/moby/api/types/network"
)

func TestStatus(t *testing.T) {
	now := time.Now()
	ago := func(d time.Duration) time.Time { return now.Add(-d) }
	for want, st := range map[string]State{
		"Created":                               {Status: container.StateCreated},
		"Up 3 seconds":                          {Status: container.StateRunning, Started: ago(3 * time.Second)},
		"Up 3 minutes (healthy)":                {Status: container.StateRunning, Started: ago(3 * time.Minute), Health: &container.Health{Status: container.Healthy}},
		"Up 3 minutes (health: starting)":       {Status: container.StateRunning, Started: ago(3 * time.Minute), Health: &container.Health{Status: container.Starting}},
		"Up 2 hours (Paused)":                   {Status: container.StatePaused, Started: ago(2 * time.Hour)},
		"Exited (137) 2 minutes ago":            {Status: container.StateExited, ExitCode: 137, Finished: ago(2 * time.Minute)},
		"Restarting (1) Less than a second ago": {Status: container.StateRestarting, ExitCode: 1, Finished: now},
		"Removal In Progress":                   {Status: container.StateRemoving},
	} {
		if got := st.text(now); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestPorts(t *testing.T) {
	p80, p53 := apinetwork.MustParsePort("80/tcp"), apinetwork.MustParsePort("53/udp")
	rec := Record{Config: &container.Config{ExposedPorts: apinetwork.PortSet{p80: {}, p53: {}}}, HostConfig: &container.HostConfig{}}
	rec.State.Status = container.StateRunning
	rec.Sandbox.Ports = apinetwork.PortMap{p80: {{HostPort: "8080"}}}
	got := rec.ports()
	if len(got) != 2 || got[0].PrivatePort != 53 || got[0].PublicPort != 0 || got[1].PublicPort != 8080 {
		t.Errorf("%+v", got)
	}
}
