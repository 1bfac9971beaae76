package firewall

import (
	"context"
	"encoding/binary"
	"errors"
	"os"

	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/node/network/namespace"
)

// watchRules sends to wake whenever rules are deleted in ns or chains are added, which may be those of
// another firewall, until ctx ends. It reads the netlink messages itself: the monitor of the nftables
// library reports everything and leaks a goroutine.
func watchRules(ctx context.Context, ns netns.NsHandle, wake chan<- struct{}) error {
	var sock *os.File
	err := namespace.Do(ns, func() error {
		fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.NETLINK_NETFILTER)
		if err != nil {
			return err
		}
		sock = os.NewFile(uintptr(fd), "nftables events")
		return unix.Bind(fd, &unix.SockaddrNetlink{Family: unix.AF_NETLINK, Groups: 1 << (unix.NFNLGRP_NFTABLES - 1)})
	})
	if err != nil {
		if sock != nil {
			sock.Close()
		}
		return err
	}
	stop := context.AfterFunc(ctx, func() { sock.Close() })
	defer stop()
	buf := make([]byte, 1<<16)
	for {
		n, err := sock.Read(buf)
		switch {
		case ctx.Err() != nil:
			return nil
		case errors.Is(err, unix.ENOBUFS): // some messages were lost
		case err != nil:
			return errors.Join(err, sock.Close())
		case !disturbs(buf[:n]):
			continue
		}
		select {
		case wake <- struct{}{}:
		default:
		}
	}
}

// disturbs reports whether one of the netlink messages in b deletes a table,
// chain, rule or set, or makes or changes a chain.
func disturbs(b []byte) bool {
	for len(b) >= unix.NLMSG_HDRLEN {
		size := int(binary.NativeEndian.Uint32(b))
		typ := binary.NativeEndian.Uint16(b[4:])
		if typ>>8 == unix.NFNL_SUBSYS_NFTABLES {
			switch typ & 0xff {
			case unix.NFT_MSG_DELTABLE, unix.NFT_MSG_DELCHAIN, unix.NFT_MSG_DELRULE, unix.NFT_MSG_DELSET, unix.NFT_MSG_NEWCHAIN:
				return true
			}
		}
		if size = (size + 3) &^ 3; size < unix.NLMSG_HDRLEN || size > len(b) {
			break
		}
		b = b[size:]
	}
	return false
}
