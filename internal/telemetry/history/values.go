package history

import (
	"encoding/binary"
	"math"
	"math/bits"

	"github.com/skep-dev/skep/internal/skepapi"
)

// number is a measured value in two bytes: an integer with 11 significant bits, which is exact to
// 0.05 %. Zero means unknown.
type number uint16

// exact is the number of integers that are stored as they are. From there on, the upper bits are an
// exponent and the lower mantissa bits follow a leading one.
const (
	mantissa = 10
	exact    = 2 << mantissa
)

// compact rounds v to a number. The encoding is shifted by one, since zero means unknown.
func compact(v uint64) number {
	v = min(v, 1<<62)
	if v < exact {
		return number(v + 1)
	}
	shift := bits.Len64(v) - mantissa - 1
	rounded := (v + 1<<(shift-1)) >> shift // may have one bit more, which increases the exponent
	return number(exact + (shift-1)<<mantissa + int(rounded) - 1<<mantissa + 1)
}

func (n number) value() (v uint64, known bool) {
	if n == 0 {
		return 0, false
	}
	v = uint64(n - 1)
	if v < exact {
		return v, true
	}
	v -= exact
	return (v&(1<<mantissa-1) + 1<<mantissa) << min(v>>mantissa+1, 52), true
}

// Values has what a container, task or host used in one interval: CPU in millionths of a core, memory
// in bytes, received and sent bytes a second.
type Values [4]number

const valuesLen = 2 * len(Values{})

// units has the factors that convert each of the Values to the units of the API.
var units = [len(Values{})]float64{1e-6, 1, 1, 1}

func (v Values) appendTo(b []byte) []byte {
	for _, n := range v {
		b = binary.BigEndian.AppendUint16(b, uint16(n))
	}
	return b
}

func valuesOf(b []byte) (v Values) {
	for i := range v {
		v[i] = number(binary.BigEndian.Uint16(b[2*i:]))
	}
	return v
}

// mean returns the mean of the known values.
func mean(all []Values) (out Values) {
	for i := range out {
		var sum, n uint64
		for _, v := range all {
			if x, known := v[i].value(); known {
				sum += x
				n++
			}
		}
		if n > 0 {
			out[i] = compact((sum + n/2) / n)
		}
	}
	return out
}

// measured returns values in the units of the API.
func measured(all []Values) skepapi.Measured {
	var out [len(Values{})]skepapi.Series
	for i := range out {
		out[i] = make(skepapi.Series, len(all))
		for at, v := range all {
			out[i][at] = float32(math.NaN())
			if x, known := v[i].value(); known {
				out[i][at] = float32(float64(x) * units[i])
			}
		}
	}
	return skepapi.Measured{CPU: out[0], Memory: out[1], Received: out[2], Sent: out[3]}
}
