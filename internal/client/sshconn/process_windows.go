package sshconn

import "syscall"

func detached() *syscall.SysProcAttr { return nil }
