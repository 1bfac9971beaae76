//go:build unix

package sshconn

import "syscall"

// detached keeps Ctrl-C from a connection, since a command may go on after it.
func detached() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setsid: true} }
