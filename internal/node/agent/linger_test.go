package agent

import (
	"net"
	"os"
	"os/exec"
	"testing"
	"time"
)

func TestOnlyAProcessWithoutAHandlerLingers(t *testing.T) {
	shell := func(trap string) int {
		cmd := exec.Command("sh", "-c", trap+"; echo; read line")
		in, _ := cmd.StdinPipe()
		out, _ := cmd.StdoutPipe()
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { in.Close(); cmd.Wait() })
		out.Read(make([]byte, 1))
		return cmd.Process.Pid
	}
	catches, ignores, plain := shell("trap : TERM"), shell("trap '' TERM"), shell(":")
	await(t.Context(), 10*time.Second, func() bool { return lacksTermHandler(plain) })
	if a, b, c := lacksTermHandler(catches), lacksTermHandler(ignores), lacksTermHandler(plain); a || b || !c {
		t.Errorf("with a handler %v, ignored on purpose %v, without a handler %v", a, b, c)
	}
}

func TestATaskWithAClientDoesNotLinger(t *testing.T) {
	l, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	c, err := net.Dial("tcp4", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if listensWithoutClients(os.Getpid(), []uint32{uint32(l.Addr().(*net.TCPAddr).Port)}) {
		t.Error("the client is not found")
	}
}
