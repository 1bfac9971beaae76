package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/encoding/protowire"
)

// etcd measures writes by 1, 8, 64 and 256 clients to three managers, and to three members of etcd,
// Kubernetes' store. Both have their own hosts on the same disk, and clients reach the leader by a unix
// socket. A write is a config in skep and a key in etcd, with the same name and content. etcd runs without
// TLS, also between its members; skep's managers use TLS and encrypt their logs.
func etcd(ctx context.Context, b *bench) error {
	b.peer = &side{name: "etcd", root: disks(peerRoot), skep: b.ours.skep, cli: b.ours.cli, client: b.ours.client}
	for _, s := range b.sides() {
		if err := s.create(ctx, 3); err != nil {
			return err
		}
	}
	if err := b.ours.swarm(ctx, 3); err != nil {
		return err
	}
	members, err := b.etcdMembers(ctx)
	if err != nil {
		return err
	}
	for _, clients := range []int{1, 8, 64, 256} {
		name := fmt.Sprintf("etcd-writes-%d-clients", clients)
		err := b.each(ctx, func(run int, s *side) error {
			prefix := fmt.Sprintf("w%d-%d", clients, run)
			write := func() (int64, error) { return members.putMany(ctx, prefix, clients) }
			if s == b.ours {
				lead, _, err := s.leader(ctx)
				if err != nil {
					return err
				}
				defer lead.removeAll(ctx, "configs")
				write = func() (int64, error) {
					return lead.createMany(ctx, "configs", prefix, clients, writeTime, func(name string) any {
						return map[string]any{"Name": name, "Data": "eHh4"}
					})
				}
			}
			m, err := s.meter()
			if err != nil {
				return err
			}
			n, err := write()
			if err != nil {
				return err
			}
			wall := m.wall()
			cpu, err := m.used()
			if err != nil {
				return err
			}
			b.record(s, name, "1/s", float64(n)/wall)
			b.record(s, name+"-cpu", "CPU ms each", 1000*cpu/float64(n))
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// members lists the client sockets of etcd's members.
type members []string

// etcdMembers starts a member in each of the peer's hosts. The members end with their hosts.
func (b *bench) etcdMembers(ctx context.Context) (members, error) {
	var all members
	var group []string
	for _, h := range b.peer.hosts {
		group = append(group, fmt.Sprintf("%s=http://%s:2380", h.name, h.addr))
	}
	ended := make(chan error, len(b.peer.hosts))
	for _, h := range b.peer.hosts {
		dir := filepath.Join(h.m.DataRoot(), "etcd")
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return nil, err
		}
		all = append(all, filepath.Join(dir, "clients:1")) // etcd's path for unix://clients:1
		peers := "http://" + h.addr + ":2380"
		// etcd runs in the host's cgroup, beside its daemon, so that it gets the same CPU share as a skep
		// manager and is accounted in the same way.
		cmd := h.m.Command("sh", "-c", `for g in $0/daemon $1/daemon; do echo 0 2>/dev/null >$g/cgroup.procs; done`+"\n"+`shift; exec "$@"`,
			filepath.Join(cgroupRoot, h.cgroup), filepath.Join(cgroupRoot, "*", h.cgroup),
			filepath.Join(b.work, "peer", "etcd"), "--name", h.name, "--data-dir", "data", "--log-level", "error", "--logger", "zap",
			"--initial-cluster", strings.Join(group, ","), "--initial-advertise-peer-urls", peers, "--listen-peer-urls", peers,
			"--listen-client-urls", "unix://clients:1", "--advertise-client-urls", "http://"+h.addr+":2379")
		cmd.Dir = dir
		go func() {
			_, err := output(cmd, func() error { return h.m.Exec(cmd) })
			ended <- err
		}()
	}
	return all, await(ctx, "a leader of etcd's", 50*time.Millisecond, func() (bool, error) {
		select {
		case err := <-ended:
			return false, fmt.Errorf("a member of etcd's ended: %w", err)
		default:
			_, err := all.leader(ctx)
			return err == nil, nil
		}
	})
}

// leader returns the leader's socket.
func (all members) leader(ctx context.Context) (string, error) {
	for _, socket := range all {
		c := &http.Client{Timeout: time.Second, Transport: &http.Transport{DisableKeepAlives: true, DialContext: dialer(socket)}}
		req, err := http.NewRequestWithContext(ctx, "POST", "http://etcd/v3/maintenance/status", strings.NewReader("{}"))
		if err != nil {
			return "", err
		}
		resp, err := c.Do(req)
		if err != nil {
			return "", err
		}
		defer resp.Body.Close()
		var status struct {
			Header struct {
				Member string `json:"member_id"`
			}
			Leader string
		}
		if err := json.NewDecoder(resp.Body).Decode(&status); err != nil {
			return "", err
		}
		if status.Leader != "" && status.Leader == status.Header.Member {
			return socket, nil
		}
	}
	return "", errors.New("nobody leads")
}

func dialer(socket string) func(context.Context, string, string) (net.Conn, error) {
	return func(ctx context.Context, _, _ string) (net.Conn, error) {
		return (&net.Dialer{}).DialContext(ctx, "unix", socket)
	}
}

// putMany writes keys to the leader for writeTime and returns their number. Eight clients share a
// connection, which costs both ends less than one connection each.
func (all members) putMany(ctx context.Context, prefix string, clients int) (int64, error) {
	const share = 8
	socket, err := all.leader(ctx)
	if err != nil {
		return 0, err
	}
	conns := make([]*grpc.ClientConn, (clients+share-1)/share)
	for i := range conns {
		conns[i], err = grpc.NewClient("passthrough:///etcd", grpc.WithTransportCredentials(insecure.NewCredentials()),
			grpc.WithDefaultCallOptions(grpc.ForceCodec(plainBytes{})), grpc.WithNoProxy(), grpc.WithDisableServiceConfig(),
			grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return dialer(socket)(ctx, "", "") }))
		if err != nil {
			return 0, err
		}
		defer conns[i].Close()
	}
	return writeMany(ctx, prefix, clients, writeTime, func(ctx context.Context, c int, next func() (string, bool)) error {
		var answer []byte
		for name, ok := next(); ok; name, ok = next() {
			if err := conns[c/share].Invoke(ctx, "/etcdserverpb.KV/Put", putRequest(name, "xxx"), &answer); err != nil {
				return err
			}
		}
		return nil
	})
}

// putRequest encodes etcd's PutRequest with a key and a value.
func putRequest(key, value string) []byte {
	b := protowire.AppendTag(nil, 1, protowire.BytesType)
	b = protowire.AppendString(b, key)
	b = protowire.AppendTag(b, 2, protowire.BytesType)
	return protowire.AppendString(b, value)
}

// plainBytes is a gRPC codec for messages that are already encoded.
type plainBytes struct{}

func (plainBytes) Name() string                  { return "proto" }
func (plainBytes) Marshal(v any) ([]byte, error) { return v.([]byte), nil }
func (plainBytes) Unmarshal(data []byte, v any) error {
	*v.(*[]byte) = bytes.Clone(data)
	return nil
}
