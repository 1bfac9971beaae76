package firewall

import "testing"

func FuzzDisturbs(f *testing.F) {
	f.Add([]byte{20, 0, 0, 0, 2, 10, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0})
	f.Fuzz(func(t *testing.T, data []byte) { disturbs(data) }) // must terminate and stay within data
}
