// Command tunnel is one end of a WireGuard tunnel between two hosts, using only the userspace library. It
// shows the minimum cost of encryption in userspace.
package main

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"os"

	"golang.zx2c4.com/wireguard/conn"
	"golang.zx2c4.com/wireguard/device"
	"golang.zx2c4.com/wireguard/tun"
	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"
)

func main() {
	if len(os.Args) != 3 || os.Args[1] != "1" && os.Args[1] != "2" {
		fmt.Fprintln(os.Stderr, "usage: tunnel 1|2 OTHER-ADDRESS")
		os.Exit(2)
	}
	if err := run(os.Args[1], os.Args[2]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(end, other string) error {
	t, err := tun.CreateTUN("wg", device.DefaultMTU)
	if err != nil {
		return err
	}
	d := device.NewDevice(t, conn.NewDefaultBind(), device.NewLogger(device.LogLevelError, "tunnel: "))
	own, theirs := wgtypes.Key(sha256.Sum256([]byte(end))), wgtypes.Key(sha256.Sum256([]byte{'1' + '2' - end[0]}))
	public := theirs.PublicKey()
	if err := d.IpcSet(fmt.Sprintf("private_key=%s\nlisten_port=5999\npublic_key=%s\nendpoint=%s:5999\nallowed_ip=0.0.0.0/0\n",
		hex.EncodeToString(own[:]), hex.EncodeToString(public[:]), other)); err != nil {
		return err
	}
	if err := d.Up(); err != nil {
		return err
	}
	<-d.Wait()
	return nil
}
