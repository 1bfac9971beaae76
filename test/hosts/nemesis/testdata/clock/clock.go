package main

import (
	"os"
	"strconv"
	"strings"
	"time"
	_ "unsafe" // for linkname
)

// Hosts on one kernel share its clock. In the program that TestNemesis builds of
// these files and of skep's own, unchanged, the time of day is the kernel's and as
// many seconds more as clockFile says. Time that passes (CLOCK_MONOTONIC) is the
// kernel's alone, as after a jump of the clock on any host.
const clockFile = "/run/clock-ahead"

// clockGettime is where the Go runtime calls the kernel's clock_gettime.
//
//go:linkname clockGettime runtime.vdsoClockgettimeSym
var clockGettime uintptr

var kernelsClock, ahead uintptr // read by clock_amd64.s

func aheadClock() uintptr // the address of what adds ahead

var _ = setClock()

func setClock() bool {
	look := func() {
		b, _ := os.ReadFile(clockFile)
		n, _ := strconv.ParseInt(strings.TrimSpace(string(b)), 10, 64)
		ahead = uintptr(n)
	}
	look()
	kernelsClock = clockGettime
	clockGettime = aheadClock()
	go func() {
		for range time.Tick(20 * time.Millisecond) {
			look()
		}
	}()
	return true
}
