package unlockkey

import (
	"bytes"
	"errors"
	"testing"

	"github.com/containerd/errdefs"
)

func TestTextForm(t *testing.T) {
	k := New()
	if got, err := Parse(k.String()); err != nil || !bytes.Equal(got, k) {
		t.Errorf("%v, %v", got, err)
	}
	for _, bad := range []string{"", "SWMKEY-1-", "SWMKEY-1-bogus", k.String()[9:], k.String() + "A", k.String() + "=", "SWMKEY-2-" + k.String()[9:]} {
		if _, err := Parse(bad); !errdefs.IsInvalidArgument(err) || err.Error() != "invalid key string" {
			t.Errorf("%q: %v", bad, err)
		}
	}
}

func TestSealed(t *testing.T) {
	k := New()
	b, err := k.Seal([]byte("text"), []byte("a"))
	if err != nil || bytes.Contains(b, []byte("text")) {
		t.Fatalf("%q, %v", b, err)
	}
	if got, err := k.Open(b, []byte("a")); err != nil || string(got) != "text" {
		t.Errorf("%q, %v", got, err)
	}
	for what, open := range map[string]func() ([]byte, error){
		"for another purpose": func() ([]byte, error) { return k.Open(b, []byte("b")) },
		"with another key":    func() ([]byte, error) { return New().Open(b, []byte("a")) },
		"without a key":       func() ([]byte, error) { return Key(nil).Open(b, []byte("a")) },
		"cut off":             func() ([]byte, error) { return k.Open(b[:3], []byte("a")) },
	} {
		if _, err := open(); !errors.Is(err, ErrLocked) {
			t.Errorf("%s: %v", what, err)
		}
	}
}
