package dataserver

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"
)

type ticketWriter chan string

func (w ticketWriter) Write(p []byte) (int, error) {
	w <- string(p)
	return len(p), nil
}

func TestOnlyTheDestinationMayUseATicket(t *testing.T) {
	s, tickets := New(Config{}), make(ticketWriter)
	go func() { _, _ = s.awaitPeer(t.Context(), "destination", tickets) }()
	ticket := <-tickets
	for caller, want := range map[offer]error{
		{ticket, "destination"}: nil, {ticket, "other"}: errNoOffer, {"guessed", "destination"}: errNoOffer,
	} {
		r := httptest.NewRequest("POST", "/", nil)
		r.SetPathValue("ticket", caller.ticket)
		if err := s.allowPass(r, caller.nodeID); err != want {
			t.Errorf("%+v: %v, want %v", caller, err, want)
		}
	}
}

func TestAPassEndsWhenItsConnectionStalls(t *testing.T) {
	for name, c := range map[string]struct {
		reads int // of the two bytes that the source sends
		ends  bool
		want  error
	}{
		"a write stalls":                {reads: 1, want: errPeerLost},
		"the last bytes do not arrive":  {reads: 2, want: errPeerLost},
		"the source is silent for long": {reads: 2, ends: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), 24*time.Hour)
			defer cancel()
			source, destination := net.Pipe()
			go func() {
				if _, _ = io.ReadFull(destination, make([]byte, c.reads)); c.ends {
					destination.Close()
				}
			}()
			err := withDestination(ctx, source, func(peer io.ReadWriter) error {
				_, _ = peer.Write([]byte{1})
				time.Sleep(time.Hour)
				_, err := peer.Write([]byte{2})
				return err
			})
			if !errors.Is(err, c.want) {
				t.Errorf("%s: %v, want %v", name, err, c.want)
			}
		})
	}
}
