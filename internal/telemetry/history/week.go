package history

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"hash/fnv"
	"io"
	"math"
	"os"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/skepapi"
)

// The file of a Week has the number of rows ever written, in a header as long as a row, and then a ring of rows.
const (
	rowSize  = 40
	weekRows = 32 << 20 / rowSize
	// rowsAMinute is what the ring has room for. With more services, each row covers several minutes.
	rowsAMinute = weekRows / int(skepapi.FigureAge/time.Minute)
	maxServices = 4096
	// MaxSteps limits the values of a series in an answer.
	MaxSteps = 1440
)

// row has the figures of a service, little-endian and followed by their CRC-32.
type row struct {
	Minute                    uint32 // the last that it covers, since 1970
	Service                   uint64 // a hash of its name
	Requests, Refused, Failed uint32
	Seconds, CPU, Memory      float32
}

// Week keeps a row for each minute and service in a file of fixed size. Its methods are safe for concurrent use, and
// those that add do nothing if it is nil.
type Week struct {
	path string

	mu      sync.Mutex
	began   int64 // the first minute of sums, since 1970; zero until the first flush
	sums    map[string]*sums
	written uint64 // rows
}

// sums is what has been added for a service since the last row.
type sums struct {
	requests, refused, failed uint32
	seconds                   float64 // the response times, each multiplied by its number of requests
	cpu, elapsed              time.Duration
	memory                    uint64
}

// OpenWeek returns the Week in a file, which is created by the first write.
func OpenWeek(path string) *Week {
	w := &Week{path: path, sums: map[string]*sums{}}
	if f, err := os.Open(path); err == nil {
		_ = binary.Read(f, binary.LittleEndian, &w.written) // after an error, the ring begins anew
		f.Close()
	}
	return w
}

// add lets change update the sums of a service. It ignores new services beyond maxServices.
func (w *Week) add(service string, change func(*sums)) {
	if w == nil {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.sums[service] == nil && len(w.sums) < maxServices {
		w.sums[service] = &sums{}
	}
	if s := w.sums[service]; s != nil {
		change(s)
	}
}

// AddRequests adds a report of the node's gateway. refused and failed are parts of requests, and seconds is the 95th
// percentile of their response times; see skepapi.FigureSeries.
func (w *Week) AddRequests(service string, requests, refused, failed uint32, seconds float64) {
	w.add(service, func(s *sums) {
		s.requests, s.refused, s.failed, s.seconds = s.requests+requests, s.refused+refused, s.failed+failed, s.seconds+seconds*float64(requests)
	})
}

// addUse adds the CPU time that the tasks of a service have used in the time elapsed, and their current memory in bytes. If
// service is empty, the figures are those of the whole node.
func (w *Week) addUse(service string, cpu, elapsed time.Duration, memory uint64) {
	w.add(service, func(s *sums) { s.cpu, s.elapsed, s.memory = s.cpu+cpu, s.elapsed+elapsed, max(s.memory, memory) })
}

func hashOf(service string) uint64 {
	h := fnv.New64a()
	h.Write([]byte(service))
	return h.Sum64()
}

// row returns the sums as the row that ends with minute: the mean response time, the mean CPU in cores, and the peak memory.
func (s *sums) row(service string, minute int64) row {
	return row{
		uint32(minute), hashOf(service), s.requests, s.refused, s.failed,
		float32(s.seconds / float64(max(s.requests, 1))), float32(s.cpu.Seconds() / max(s.elapsed, 1).Seconds()), float32(s.memory),
	}
}

// flush writes a row for each service and resets the sums, once they cover the minutes of a row. Only one goroutine may
// call it.
func (w *Week) flush(now time.Time) error {
	minute := now.Unix() / 60
	w.mu.Lock()
	if w.began == 0 || w.began > minute { // this is the first call, or the clock was set back
		w.began = minute
	}
	if minutesPerRow := 1 + int64(len(w.sums)/rowsAMinute); minute-w.began < minutesPerRow {
		w.mu.Unlock()
		return nil
	}
	all, written := w.sums, w.written
	w.sums, w.began = map[string]*sums{}, minute
	w.mu.Unlock()

	f, err := os.OpenFile(w.path, os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()
	for service, s := range all {
		b, _ := binary.Append(nil, binary.LittleEndian, s.row(service, minute-1)) // a row has a fixed size
		if _, err := f.WriteAt(binary.LittleEndian.AppendUint32(b, crc32.ChecksumIEEE(b)), offsetOf(written)); err != nil {
			return err
		}
		written++
	}
	_, err = f.WriteAt(binary.LittleEndian.AppendUint64(nil, written), 0)
	w.mu.Lock()
	w.written = written
	w.mu.Unlock()
	return err // the kernel writes it to the disk within half a minute
}

// offsetOf returns the offset in the file of the nth row ever written. The header takes the place of one row.
func offsetOf(n uint64) int64 { return int64(1+n%weekRows) * rowSize }

// rows calls yield for the rows that are intact, the newest first, until it returns false.
func (w *Week) rows(yield func(row) bool) error {
	w.mu.Lock()
	end := w.written
	w.mu.Unlock()
	if end == 0 {
		return nil
	}
	f, err := os.Open(w.path)
	if err != nil {
		return err
	}
	defer f.Close()
	buf := make([]byte, 2048*rowSize)
	for oldest := end - min(end, weekRows); end > oldest; {
		n := min(end-oldest, (end-1)%weekRows+1, uint64(len(buf)/rowSize)) // not across the start of the ring
		end -= n
		clear(buf)
		if _, err := f.ReadAt(buf[:n*rowSize], offsetOf(end)); err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		for ; n > 0; n-- {
			b, le := buf[(n-1)*rowSize:], binary.LittleEndian
			float := func(at int) float32 { return math.Float32frombits(le.Uint32(b[at:])) }
			// The offsets are those of the fields of row, and the last 4 bytes are the checksum.
			if crc32.ChecksumIEEE(b[:rowSize-4]) == le.Uint32(b[rowSize-4:]) &&
				!yield(row{le.Uint32(b), le.Uint64(b[4:]), le.Uint32(b[12:]), le.Uint32(b[16:]), le.Uint32(b[20:]), float(24), float(28), float(32)}) {
				return nil
			}
		}
	}
	return nil
}

// Figures returns a series for each of the query's services that has a row in the queried period. The values of a step
// without a row are NaN, and so is Seconds for a step without requests.
func (w *Week) Figures(q nodeapi.FigureQuery) (all []skepapi.FigureSeries, err error) {
	if q.Minutes < 1 || q.Steps < 1 || q.Steps > MaxSteps || len(q.Services) > maxServices {
		return nil, errs.Invalidf("a query has 1 to %d steps, and at most %d services", MaxSteps, maxServices)
	}
	type step struct {
		row
		rows float32
	}
	steps := map[uint64][]step{}
	for _, service := range q.Services {
		steps[hashOf(service)] = nil
	}
	err = w.rows(func(r row) bool {
		i := (int64(r.Minute) - q.From) / int64(q.Minutes)
		if own, wanted := steps[r.Service]; wanted && int64(r.Minute) >= q.From && i < int64(q.Steps) {
			if own == nil {
				steps[r.Service] = make([]step, q.Steps)
			}
			s := &steps[r.Service][i]
			s.Requests, s.Refused, s.Failed, s.rows = s.Requests+r.Requests, s.Refused+r.Refused, s.Failed+r.Failed, s.rows+1
			s.Seconds, s.CPU, s.Memory = s.Seconds+r.Seconds*float32(r.Requests), s.CPU+r.CPU, max(s.Memory, r.Memory)
		}
		return int64(r.Minute) >= q.From-60 // reads an hour further, since the clock may have been set back
	})
	for _, service := range q.Services {
		f := skepapi.FigureSeries{Service: service}
		for _, s := range steps[hashOf(service)] {
			known := s.rows / s.rows // 1, or NaN without a row
			f.Requests, f.Refused = append(f.Requests, known*float32(s.Requests)), append(f.Refused, known*float32(s.Refused))
			f.Failed, f.Seconds = append(f.Failed, known*float32(s.Failed)), append(f.Seconds, s.Seconds/float32(s.Requests))
			f.CPU, f.Memory = append(f.CPU, s.CPU/s.rows), append(f.Memory, known*s.Memory)
		}
		if f.CPU != nil {
			all = append(all, f)
		}
	}
	return all, err
}
