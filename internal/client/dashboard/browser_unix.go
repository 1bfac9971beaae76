//go:build unix

package dashboard

import (
	"os"
	"os/exec"
	"runtime"
	"syscall"
)

// openBrowser opens a link on the user's desktop, if there is one.
func openBrowser(link string) {
	program := "open"
	if runtime.GOOS != "darwin" {
		if program = "xdg-open"; os.Getenv("DISPLAY") == "" && os.Getenv("WAYLAND_DISPLAY") == "" {
			return
		}
	}
	open := exec.Command(program, link)
	open.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // so that Ctrl-C does not end the browser
	_ = open.Start()                                      // if it fails, the user has the printed link
}
