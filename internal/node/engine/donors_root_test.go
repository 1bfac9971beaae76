//go:build root

package engine

import (
	"crypto/tls"
	"net/http/httptest"
	"os"
	"os/exec"
	"strconv"
	"testing"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/node/hostinfo"
)

// TestDonorThatEndsDuringAStartLendsNothing lets a process of the host get the donor's PID while the log collector holds the
// start up.
func TestDonorThatEndsDuringAStartLendsNothing(t *testing.T) {
	r := newRig(t)
	donor := r.run([]string{"sleep", "1000"}, nil)
	pid := r.inspect(donor).State.Pid
	collector := httptest.NewUnstartedServer(nil)
	collector.TLS = &tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
		err := r.Kill(t.Context(), donor, "KILL")
		for tries := 0; err == nil && tries < 20; tries++ { // any other process of the host may take it first
			if _, missing := os.Stat("/proc/" + strconv.Itoa(pid)); missing == nil {
				break
			}
			heir := exec.CommandContext(t.Context(), "sleep", "1000")
			if err = os.WriteFile("/proc/sys/kernel/ns_last_pid", []byte(strconv.Itoa(pid-1)), 0); err == nil {
				err = heir.Start()
				t.Cleanup(func() { heir.Wait() })
			}
		}
		if err != nil {
			t.Log("the PID is not used again:", err)
		}
		return nil, nil
	}}
	collector.StartTLS()
	defer collector.Close()
	id := r.create([]string{"sleep", "1000"}, func(q *CreateRequest) {
		logsTo(hostinfo.LogSyslog, "syslog-address", "tcp+tls://"+collector.Listener.Addr().String(), "syslog-tls-skip-verify", "true")(q)
		q.Request.HostConfig.PidMode = container.PidMode("container:" + donor)
	})
	if err := r.Start(t.Context(), id); err == nil {
		t.Error("the container has joined the namespace of the process that has the donor's PID now")
	}
}
