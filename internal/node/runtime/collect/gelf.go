package collect

import (
	"bytes"
	"compress/flate"
	"compress/gzip"
	"compress/zlib"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"
)

var gelfOptions = []string{
	"gelf-address", "gelf-compression-level", "gelf-compression-type", "gelf-tcp-max-reconnect", "gelf-tcp-reconnect-delay",
}

// GELF over UDP: a message that does not fit into a datagram goes in chunks.
const (
	gelfDatagram = 1420
	gelfHead     = 12
	gelfChunks   = 128 // servers do not reassemble more chunks
)

type gelf struct {
	connection
	compression string // gzip, zlib or none
	level       int
	fields      map[string]any // added to every message
}

func newGELF(t Target, pol *policy) (driver, error) {
	g := &gelf{compression: "gzip", level: flate.BestSpeed}
	g.hostPorts = t.HostPorts
	if err := g.parseAddress(t.Options["gelf-address"]); err != nil {
		return nil, err
	}
	if g.network == "tcp" {
		g.compression = "none"
		if pol.blocks {
			pol.tries = 1 + 3 // the first attempt, and the default of gelf-tcp-max-reconnect
		}
	}
	for _, k := range slices.Sorted(maps.Keys(t.Options)) {
		if err := g.option(k, t.Options[k], pol); err != nil {
			return nil, err
		}
	}
	host, err := os.Hostname()
	if err != nil {
		return nil, errors.New("gelf: cannot access hostname to set source field")
	}
	g.fields = map[string]any{
		"version": "1.1", "host": host,
		"_container_id": t.ID, "_container_name": t.Name, "_image_id": t.ImageID, "_image_name": t.Image,
		"_command": t.Command, "_tag": t.Tag, "_created": t.Created,
	}
	for k, v := range t.Attrs {
		if k == "" || k[0] != '_' {
			k = "_" + k
		}
		g.fields[k] = v
	}
	return g, nil
}

func (g *gelf) parseAddress(address string) error {
	if address == "" {
		return errors.New("gelf-address is a required parameter")
	}
	u, err := url.Parse(address)
	if err != nil {
		return err
	}
	if u.Scheme != "udp" && u.Scheme != "tcp" {
		return errors.New("gelf: endpoint needs to be TCP or UDP")
	}
	if _, _, err := net.SplitHostPort(u.Host); err != nil {
		return errors.New("gelf: please provide gelf-address as proto://host:port")
	}
	g.network, g.address = u.Scheme, u.Host
	return nil
}

// option applies an option, if it is specific to GELF.
func (g *gelf) option(k, v string, pol *policy) error {
	switch k {
	case "gelf-compression-level", "gelf-compression-type":
		if g.network != "udp" {
			return errors.New("compression is only supported on UDP")
		}
		n, err := strconv.Atoi(v)
		switch {
		case k == "gelf-compression-type" && slices.Contains([]string{"gzip", "zlib", "none"}, v):
			g.compression = v
		case k == "gelf-compression-level" && err == nil && n >= flate.DefaultCompression && n <= flate.BestCompression:
			g.level = n
		default:
			return fmt.Errorf("unknown value %q for log opt %q for gelf log driver", v, k)
		}
	case "gelf-tcp-max-reconnect", "gelf-tcp-reconnect-delay":
		if g.network != "tcp" {
			return fmt.Errorf("%q is only valid for TCP", k)
		}
		n, ok := parseCount(v)
		if !ok {
			return fmt.Errorf("%q must be a positive integer", k)
		}
		if k == "gelf-tcp-max-reconnect" {
			pol.tries = 1 + n
		} else {
			pol.pause = time.Duration(n) * time.Second
		}
	}
	return nil
}

func (g *gelf) send(ctx context.Context, l line) error {
	if l.text == "" || l.part == nil && strings.TrimSpace(l.text) == "" {
		return nil // Graylog rejects blank messages
	}
	msg, err := g.encode(l)
	if err != nil {
		return fmt.Errorf("%w: %w", errTooLarge, err) // so that the line is dropped and not retried
	}
	if g.network == "tcp" {
		return g.write(ctx, append(msg, 0)) // over TCP, a zero byte ends a message
	}
	packets, err := chunks(msg)
	if err != nil {
		return err
	}
	return g.write(ctx, packets...)
}

func (g *gelf) encode(l line) ([]byte, error) {
	fields := maps.Clone(g.fields)
	fields["short_message"], fields["level"] = l.text, severity(l.stream)
	fields["timestamp"] = json.Number(strconv.FormatFloat(float64(l.at.UnixMilli())/1000, 'f', 3, 64))
	msg, err := json.Marshal(fields)
	if err != nil || g.compression == "none" {
		return msg, err
	}
	var out bytes.Buffer
	var z io.WriteCloser
	if g.compression == "zlib" {
		z, err = zlib.NewWriterLevel(&out, g.level)
	} else {
		z, err = gzip.NewWriterLevel(&out, g.level)
	}
	if err != nil {
		return nil, err
	}
	_, err = z.Write(msg)
	err = errors.Join(err, z.Close())
	return out.Bytes(), err
}

// chunks splits a message into datagrams. Each has a header with the magic bytes, the message ID, the chunk's
// number and the count.
func chunks(msg []byte) ([][]byte, error) {
	if len(msg) <= gelfDatagram {
		return [][]byte{msg}, nil
	}
	all := slices.Collect(slices.Chunk(msg, gelfDatagram-gelfHead))
	if len(all) > gelfChunks {
		return nil, errTooLarge
	}
	head := make([]byte, gelfHead)
	head[0], head[1] = 0x1e, 0x0f
	_, _ = rand.Read(head[2:10]) // never fails
	head[11] = byte(len(all))
	for i, c := range all {
		head[10] = byte(i)
		all[i] = slices.Concat(head, c)
	}
	return all, nil
}
