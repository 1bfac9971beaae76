package firewall

import (
	"errors"
	"net"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/node/network/egress"
	"github.com/skep-dev/skep/internal/node/network/nft"
)

// MACs are the MAC address that a user chose for a container in an overlay network, and the one that other
// containers use, which follows from its IP address. So other hosts need not know the chosen one.
type MACs struct{ Own, Shown net.HardwareAddr }

// TranslateMAC replaces f.Own by f.Shown in the frames that a container sends through a bridge port, and f.Shown by
// f.Own in those that it receives. It returns an error if the kernel cannot do that.
func (r *Rules) TranslateMAC(port string, f MACs) error {
	r.lock()
	defer r.unlock()
	if err := r.translate(port, f); err != nil {
		return err
	}
	r.macs[port] = f
	return nil
}

// RestoreMAC undoes TranslateMAC. It is idempotent.
func (r *Rules) RestoreMAC(port string) error {
	r.lock()
	defer r.unlock()
	delete(r.macs, port)
	return r.dropMACs(port)
}

// macTable returns the name of a port's table. Each port has its own, which is deleted with the container.
func macTable(port string) string { return "skep-face-" + port }

func (r *Rules) dropMACs(port string) error {
	if !r.nft.Has(nft.Netdev, macTable(port)) {
		return nil
	}
	b := r.nft.Batch()
	b.DeleteTable(nft.Netdev, macTable(port))
	if err := b.Commit(); !errors.Is(err, unix.ENOENT) {
		return err
	}
	return nil
}

// fromContainer returns the rules for frames that a container sends.
func fromContainer(f MACs) []nft.Exprs {
	return []nft.Exprs{
		nft.Rule(nft.EtherType(unix.ETH_P_ARP), nft.SetARPSenderMAC(f.Shown)),
		nft.Rule(nft.SolicitFrom(f.Shown)),
		nft.Rule(nft.AdvertiseAt(f.Shown)),
		nft.Rule(nft.SetSourceMAC(f.Shown)),
	}
}

func (r *Rules) translate(port string, f MACs) error {
	hook := r.hasEgressHook()
	b := r.nft.Batch()
	t := b.RecreateTable(nft.Netdev, macTable(port))
	in := b.BaseChain(t, "in", nft.Ingress(port))
	for _, exprs := range fromContainer(f) {
		b.Rule(in, exprs)
	}
	if !hook {
		return errors.Join(b.Commit(), egress.Translate(r.cfg.NS, port, f.Shown, f.Own))
	}
	b.Rule(b.BaseChain(t, "out", nft.Egress(port)), nft.DestMAC(f.Shown), nft.SetDestMAC(f.Own))
	return b.Commit()
}

// translated reports whether a port's rules are in the kernel.
func (r *Rules) translated(port string, f MACs) bool {
	if r.nft.Rules(nft.Netdev, macTable(port), "in") != len(fromContainer(f)) {
		return false
	}
	if r.hasEgressHook() {
		return r.nft.Rules(nft.Netdev, macTable(port), "out") == 1
	}
	there, err := egress.Attached(r.cfg.NS, port)
	return there && err == nil
}

// restoreMACTables restores tables that another program has deleted.
func (r *Rules) restoreMACTables() (err error) {
	for port, f := range r.macs {
		if r.translated(port, f) {
			continue
		}
		if e := r.translate(port, f); !errors.Is(e, unix.ENOENT) { // ENOENT: the port is gone because its container has ended
			err = errors.Join(err, e)
		}
	}
	return err
}
