package stdio

import (
	"encoding/binary"
	"sync"
	"time"
)

// OpenFeed opens a feed to the logger, and starts the logger if necessary. starting is as for DialFeed.
type OpenFeed func(target string, starting bool) (*Feed, error)

// forwarder sends one container's lines from the shim to the logger, and reconnects if the logger dies.
type forwarder struct {
	open     OpenFeed
	target   string
	blocking bool      // block while the logger is gone or not reading
	packets  [3][]byte // a buffer for each stream, owned by the stream's goroutine

	mu       sync.Mutex
	feed     *Feed         // nil while there is no logger
	reopened chan struct{} // closed when the feed has been reopened
	closed   chan struct{}
}

func openForwarder(open OpenFeed, target string) (*forwarder, error) {
	f, err := open(target, true)
	if err != nil {
		return nil, err
	}
	return &forwarder{open: open, target: target, blocking: f.blocking, feed: f, closed: make(chan struct{})}, nil
}

// lines sends lines with the same timestamp, in as few packets as possible. In non-blocking mode, it only
// waits for the logger to read, for a second at most.
func (o *forwarder) lines(t time.Time, s Stream, lines [][]byte) {
	for len(lines) > 0 {
		p := append(o.packets[s][:0], byte(s))
		p = binary.BigEndian.AppendUint64(p, uint64(t.UnixNano()))
		for len(lines) > 0 && (len(p) == feedHeaderLen || len(p)+len(lines[0]) <= feedHeaderLen+MaxLine) {
			p, lines = append(p, lines[0]...), lines[1:]
		}
		o.packets[s] = p
		o.send(p)
	}
}

// send writes a packet to the feed. If the logger is gone, it waits for a new one in blocking mode, and otherwise drops
// the packet.
func (o *forwarder) send(packet []byte) {
	for {
		o.mu.Lock()
		feed, reopened := o.feed, o.reopened
		o.mu.Unlock()
		switch {
		case feed != nil && feed.write(packet) == nil:
			return
		case feed != nil:
			o.replaceFeed(feed)
		}
		if !o.blocking {
			return
		}
		if feed != nil {
			continue // o.reopened is set now
		}
		select {
		case <-reopened:
		case <-o.closed:
			return
		}
	}
}

// replaceFeed closes a broken feed and starts to reconnect.
func (o *forwarder) replaceFeed(feed *Feed) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.feed != feed {
		return
	}
	_ = feed.Close()
	o.feed, o.reopened = nil, make(chan struct{})
	go o.reopen()
}

func (o *forwarder) reopen() {
	for {
		select {
		case <-o.closed:
			return
		default:
		}
		if feed, err := o.open(o.target, false); err == nil {
			o.mu.Lock()
			defer o.mu.Unlock()
			select {
			case <-o.closed:
				_ = feed.Close()
			default:
				o.feed = feed
				close(o.reopened)
			}
			return
		}
		select {
		case <-o.closed:
		case <-time.After(time.Second):
		}
	}
}

// close closes the feed. The logger still delivers the lines that it has received.
func (o *forwarder) close() {
	o.mu.Lock()
	defer o.mu.Unlock()
	select {
	case <-o.closed:
		return
	default:
	}
	close(o.closed)
	if o.feed != nil {
		_ = o.feed.Close()
	}
}
