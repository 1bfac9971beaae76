package nft

import (
	"encoding/binary"

	"github.com/google/nftables"
	"golang.org/x/sys/unix"
)

// readTries is how often rules are read if they change meanwhile.
const readTries = 5

// Steady calls readRules, and repeats it if any rule of the namespace has changed meanwhile. The
// kernel sends a long list in parts, and then leaves out or repeats entries. The library ignores the flag that
// reports it. After readTries, the last result is used.
func (c *Conn) Steady(readRules func() error) (err error) {
	for range readTries {
		before, known := c.Generation()
		err = readRules()
		if after, _ := c.Generation(); !known || after == before {
			return err
		}
	}
	return err
}

// Generation returns the kernel's number for the current rules of the namespace, and false
// if there is no answer. Rules are as they were as long as it is the same.
func (c *Conn) Generation() (uint32, bool) {
	if _, err := c.dial(); err != nil {
		return 0, false
	}
	answer, err := c.raw.Execute(message(unix.NFNL_SUBSYS_NFTABLES<<8|unix.NFT_MSG_GETGEN, 0, unix.AF_UNSPEC, 0, nil))
	if err != nil || len(answer) != 1 || len(answer[0].Data) < genID+4 {
		c.Close()
		return 0, false
	}
	return binary.BigEndian.Uint32(answer[0].Data[genID:]), true
}

// genID is the offset of NFTA_GEN_ID, the first attribute, after the headers of nfnetlink and of the
// attribute. The next ones are about the process that asks.
const genID = 8

// read reads a list from the kernel.
func read[T any](c *Conn, list func(*nftables.Conn) (T, error)) (all T, err error) {
	err = c.Steady(func() error {
		s, err := c.dial()
		if err != nil {
			return err
		}
		if all, err = list(s); err != nil {
			c.Close() // it may contain unread answers
		}
		return err
	})
	return all, err
}
