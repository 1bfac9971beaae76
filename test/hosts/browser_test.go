package hosts

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"unsafe"

	"golang.org/x/sys/unix"
)

// browse runs a script of testdata/dashboard, which drives a browser.
func (f *fleet) browse(script string, env ...string) {
	f.t.Helper()
	if _, err := os.Stat(built("key")); err != nil {
		f.t.Fatalf("%v: run scripts/build-clients.sh first", err)
	}
	ctx, cancel := context.WithTimeout(f.t.Context(), 3*patience) // only ends a hang
	defer cancel()
	cmd := exec.CommandContext(ctx, "node", filepath.Join("testdata", "dashboard", script))
	cmd.Env = slices.Concat(os.Environ(), env, []string{"SKEP=" + skepBin(), "SKEP_MACHINES=" + f.root, "NODE_PATH=" + built("node/node_modules")})
	f.runBrowser(cmd)
}

// runBrowser runs a browser, or a program that starts one, and returns its output.
func (f *fleet) runBrowser(cmd *exec.Cmd) string {
	f.t.Helper()
	var out []byte
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // the thread ends with the goroutine, and its filter with it
		err := denyNetlink()
		if err == nil {
			out, err = cmd.CombinedOutput()
			f.t.Logf("%s", out)
		}
		done <- err
	}()
	if err := <-done; err != nil {
		f.t.Fatal(err)
	}
	return string(out)
}

// denyNetlink refuses netlink sockets to this thread and its children. Chromium ends its requests with ERR_NETWORK_CHANGED
// when it learns of a new address, and other tests create networks all the time.
func denyNetlink() error {
	const load, equals, result = unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, unix.BPF_JMP | unix.BPF_JEQ, unix.BPF_RET
	const number, firstArgument = 0, 16 // offsets in struct seccomp_data
	filter := []unix.SockFilter{
		{Code: load, K: number},
		{Code: equals, K: unix.SYS_SOCKET, Jf: 3},
		{Code: load, K: firstArgument},
		{Code: equals, K: unix.AF_NETLINK, Jf: 1},
		{Code: result, K: unix.SECCOMP_RET_ERRNO | uint32(unix.EAFNOSUPPORT)},
		{Code: result, K: unix.SECCOMP_RET_ALLOW},
	}
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	if _, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, 0, uintptr(unsafe.Pointer(&program))); errno != 0 {
		return os.NewSyscallError("seccomp", errno)
	}
	return nil
}
