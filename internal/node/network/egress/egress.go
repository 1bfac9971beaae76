// Package egress changes the destination MAC address of frames that leave by a device, with an eBPF program
// at the device's clsact qdisc. The packages overlay and firewall use it on kernels before 5.16, whose
// nftables has no egress hook, and in user namespaces in which it may not change frames. It never drops frames,
// and does not change other filters.
package egress

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"sync"
	"syscall"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/node/network/link"
)

const (
	name     = "skep_egress" // of the filter
	handle   = 1
	priority = 0x5ce9 // other programs usually start at 1 or 49152
)

// mark is the offset of the packet's mark in struct __sk_buff, linux/bpf.h.
const mark = 8

// macLow is the offset of the last four bytes of the destination in an Ethernet header. For nodes and tasks
// these are the IPv4 address.
const macLow = 2

// ToMarked replaces the last four bytes of the destination address by the packet's mark, if it has one.
func ToMarked(ns netns.NsHandle, dev string) error {
	return attach(ns, dev, asm.Instructions{
		asm.LoadMem(asm.R2, asm.R1, mark, asm.Word),
		asm.JEq.Imm(asm.R2, 0, "out"),
		// Copy the mark to the stack, and call bpf_skb_store_bytes(skb, macLow, stack, 4, 0).
		asm.StoreMem(asm.R10, -8, asm.R2, asm.Word),
		asm.Mov.Imm(asm.R2, macLow),
		asm.Mov.Reg(asm.R3, asm.R10), asm.Add.Imm(asm.R3, -8),
		asm.Mov.Imm(asm.R4, 4),
		asm.Mov.Imm(asm.R5, 0),
		asm.FnSkbStoreBytes.Call(),
	})
}

// Translate replaces the destination address from by to.
func Translate(ns netns.NsHandle, dev string, from, to net.HardwareAddr) error {
	if len(from) != 6 || len(to) != 6 {
		return fmt.Errorf("no MAC addresses of Ethernet: %s, %s", from, to)
	}
	first := func(mac net.HardwareAddr) int32 { return int32(binary.NativeEndian.Uint32(mac)) }
	last := func(mac net.HardwareAddr) int32 { return int32(binary.NativeEndian.Uint16(mac[4:])) }
	return attach(ns, dev, asm.Instructions{
		// Save skb in R6, and read the destination with bpf_skb_load_bytes(skb, 0, stack, 6).
		asm.Mov.Reg(asm.R6, asm.R1),
		asm.Mov.Imm(asm.R2, 0),
		asm.Mov.Reg(asm.R3, asm.R10), asm.Add.Imm(asm.R3, -8),
		asm.Mov.Imm(asm.R4, 6),
		asm.FnSkbLoadBytes.Call(),
		asm.JNE.Imm(asm.R0, 0, "out"),
		// Compare its first four and last two bytes with from.
		asm.LoadMem(asm.R1, asm.R10, -8, asm.Word),
		asm.Mov.Imm32(asm.R2, first(from)),
		asm.JNE.Reg(asm.R1, asm.R2, "out"),
		asm.LoadMem(asm.R1, asm.R10, -4, asm.Half),
		asm.JNE.Imm(asm.R1, last(from), "out"),
		// Put the address to on the stack, and write it with bpf_skb_store_bytes(skb, 0, stack, 6, 0).
		asm.StoreImm(asm.R10, -8, int64(first(to)), asm.Word),
		asm.StoreImm(asm.R10, -4, int64(last(to)), asm.Half),
		asm.Mov.Reg(asm.R1, asm.R6),
		asm.Mov.Imm(asm.R2, 0),
		asm.Mov.Reg(asm.R3, asm.R10), asm.Add.Imm(asm.R3, -8),
		asm.Mov.Imm(asm.R4, 6),
		asm.Mov.Imm(asm.R5, 0),
		asm.FnSkbStoreBytes.Call(),
	})
}

// out ends a program with TC_ACT_UNSPEC (-1), which passes the frame to the next filter.
var out = asm.Instructions{asm.Mov.Imm(asm.R0, -1).WithSymbol("out"), asm.Return()}

// attach attaches a program to the egress of a device and replaces an earlier one of this package.
func attach(ns netns.NsHandle, dev string, program asm.Instructions) error {
	prog, err := load(&ebpf.ProgramSpec{Name: name, Type: ebpf.SchedCLS, Instructions: append(program, out...), License: "GPL"})
	if err == nil {
		defer prog.Close() // the filter holds it
		err = withDevice(ns, dev, func(h *link.Handle, index int) error { return hook(h, index, prog.FD()) })
	}
	if err != nil {
		return fmt.Errorf("egress of %s: nftables cannot change frames there in this kernel, so eBPF and the modules sch_ingress and cls_bpf are needed: %w", dev, err)
	}
	return nil
}

// hook attaches a program to the egress of an interface.
func hook(h *link.Handle, index, program int) error {
	err := h.QdiscAdd(&netlink.Clsact{QdiscAttrs: netlink.QdiscAttrs{
		LinkIndex: index, Handle: netlink.MakeHandle(0xffff, 0), Parent: netlink.HANDLE_CLSACT,
	}})
	if err != nil && !errors.Is(err, unix.EEXIST) {
		return fmt.Errorf("qdisc clsact: %w", err)
	}
	f := filter(index)
	f.Fd, f.Name, f.DirectAction = program, name, true
	if err := h.FilterReplace(f); err != nil {
		return fmt.Errorf("filter: %w", err)
	}
	return nil
}

func filter(index int) *netlink.BpfFilter {
	return &netlink.BpfFilter{FilterAttrs: netlink.FilterAttrs{
		LinkIndex: index, Parent: netlink.HANDLE_MIN_EGRESS, Handle: handle, Priority: priority, Protocol: unix.ETH_P_ALL,
	}}
}

// Attached reports whether a device has a program of this package.
func Attached(ns netns.NsHandle, dev string) (attached bool, err error) {
	err = withDevice(ns, dev, func(h *link.Handle, index int) error {
		l := &netlink.Device{LinkAttrs: netlink.LinkAttrs{Index: index}}
		all, err := h.FilterList(l, netlink.HANDLE_MIN_EGRESS)
		for _, f := range all {
			attached = attached || f.Type() == "bpf" && f.Attrs().Priority == priority
		}
		return err
	})
	return attached, err
}

// withDevice calls do with a netlink handle for ns and the index of the device.
func withDevice(ns netns.NsHandle, dev string, do func(h *link.Handle, index int) error) error {
	h, err := link.NewHandle(ns)
	if err != nil {
		return err
	}
	defer h.Close()
	l, err := h.LinkByName(dev)
	if err != nil {
		return fmt.Errorf("%s: %w", dev, err)
	}
	return do(h, l.Attrs().Index)
}

// raising is held while the process's limit on locked memory is raised.
var raising sync.Mutex

// load loads a program into the kernel. Before Linux 5.11, programs count towards the limit on locked
// memory, which is low under systemd. load raises the limit while no process can be started, so that no
// container inherits it.
func load(spec *ebpf.ProgramSpec) (*ebpf.Program, error) {
	prog, err := ebpf.NewProgram(spec)
	if !errors.Is(err, unix.EPERM) {
		return prog, err
	}
	raising.Lock()
	defer raising.Unlock()
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	var previous unix.Rlimit
	if err := unix.Prlimit(0, unix.RLIMIT_MEMLOCK, &unix.Rlimit{Cur: unix.RLIM_INFINITY, Max: unix.RLIM_INFINITY}, &previous); err != nil {
		return nil, fmt.Errorf("limit on locked memory: %w", err)
	}
	prog, err = ebpf.NewProgram(spec)
	if restoreErr := unix.Prlimit(0, unix.RLIMIT_MEMLOCK, &previous, nil); restoreErr != nil {
		return nil, errors.Join(err, restoreErr, prog.Close())
	}
	return prog, err
}
