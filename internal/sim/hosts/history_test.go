package hosts

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
	api "github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/manager/control"
)

// history records the clients' operations on registers. A register is a label of a config, which clients read
// and update with the version that they have read. Porcupine checks that the history is linearizable.
type history struct {
	mu  sync.Mutex // guards ops
	ops []porcupine.Operation
}

// operation is a read or a compare-and-swap of a register.
type operation struct {
	register string
	read     bool
	from, to string // for an update: the value that was read, and the new one
}

// outcome is the result of an operation.
type outcome struct {
	value   string // of a read
	refused bool   // version conflict
	unknown bool   // no answer: the update may have been applied, or may be later
}

func (h *history) add(client int, d operation, began time.Time, o outcome) {
	ended := time.Now().UnixNano()
	if o.unknown {
		ended = math.MaxInt64
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.ops = append(h.ops, porcupine.Operation{ClientId: client, Input: d, Call: began.UnixNano(), Output: o, Return: ended})
}

// registers is the model: a register holds a value. Values are used once.
var registers = porcupine.Model{
	Partition: func(ops []porcupine.Operation) [][]porcupine.Operation {
		by := map[string][]porcupine.Operation{}
		for _, o := range ops {
			r := o.Input.(operation).register
			by[r] = append(by[r], o)
		}
		var out [][]porcupine.Operation
		for _, part := range by {
			out = append(out, part)
		}
		return out
	},
	Init: func() any { return "" },
	Step: func(state, input, output any) (bool, any) {
		d, o, now := input.(operation), output.(outcome), state.(string)
		switch {
		case d.read:
			return o.value == now, now
		case o.refused:
			return d.from != now, now
		case d.from == now:
			return true, d.to
		}
		return o.unknown, now
	},
	DescribeOperation: func(input, output any) string { return fmt.Sprintf("%+v -> %+v", input, output) },
}

// check fails the test if the history is not linearizable. It is called outside the synctest bubble, because
// it may take real time.
func (h *history) check(t *testing.T) {
	t.Helper()
	seen := map[string]bool{}
	for _, o := range h.ops {
		seen[o.Output.(outcome).value] = true
		seen[o.Input.(operation).from] = true
	}
	// All registers were read at the end, so an unanswered update whose value was never seen was not applied.
	ops := slices.DeleteFunc(h.ops, func(o porcupine.Operation) bool {
		return o.Output.(outcome).unknown && !seen[o.Input.(operation).to]
	})
	switch result, info := porcupine.CheckOperationsVerbose(registers, ops, time.Minute); result {
	case porcupine.Illegal:
		t.Errorf("what clients saw of %d operations is not linearizable; see %s", len(ops), visualize(t, info))
	case porcupine.Unknown:
		t.Errorf("%d operations of clients could not be judged in a minute", len(ops))
	}
	t.Logf("%d operations of clients, of which %d count", len(h.ops), len(ops))
}

// client reads and changes registers through any manager until ctx ends.
func (g *chaos) client(ctx context.Context, n int, r *rand.Rand) {
	for i := 0; ctx.Err() == nil; i++ {
		register := fmt.Sprint("r", r.IntN(numRegisters))
		c, err := g.Hosts[r.IntN(len(g.Hosts))].Control()
		if err == nil {
			cur, ok := g.read(ctx, c, n, register)
			if ok && r.IntN(2) == 0 {
				time.Sleep(time.Duration(r.IntN(int(time.Second))))
				g.change(ctx, c, n, register, cur, fmt.Sprintf("%d.%d", n, i))
			}
		}
		select {
		case <-time.After(time.Duration(r.IntN(int(3 * time.Second)))):
		case <-ctx.Done():
		}
	}
}

// read reads a register from the leader. Without a leader, managers answer from their local state, which may
// be stale.
func (g *chaos) read(ctx context.Context, c *control.API, client int, register string) (cur api.Config, ok bool) {
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	began := time.Now()
	body, err := c.Calls.Forwarder.Forward(ctx, "config", false, []byte(`{"Ref":"`+register+`"}`))
	if err != nil || json.Unmarshal(body, &cur) != nil {
		if err != nil && strings.Contains(err.Error(), "not found") {
			g.t.Errorf("%s was made and is not found: %v", register, err)
		}
		return cur, false
	}
	g.past.add(client, operation{register: register, read: true}, began, outcome{value: cur.Spec.Labels["v"]})
	return cur, true
}

func (g *chaos) change(ctx context.Context, c *control.API, client int, register string, cur api.Config, to string) {
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	d, began := operation{register: register, from: cur.Spec.Labels["v"], to: to}, time.Now()
	spec := cur.Spec
	spec.Labels = map[string]string{"v": to}
	err := c.Configs.Update(ctx, cur.ID, cur.Version.Index, spec)
	refused := err != nil && strings.Contains(err.Error(), "out of sequence")
	g.past.add(client, d, began, outcome{refused: refused, unknown: err != nil && !refused})
}

// visualize writes a non-linearizable history to an HTML file and returns its path.
func visualize(t *testing.T, info porcupine.LinearizationInfo) string {
	f, err := os.CreateTemp("", "history-*.html")
	if err == nil {
		defer f.Close()
		err = porcupine.Visualize(registers, info, f)
	}
	if err != nil {
		t.Fatal(err)
	}
	return f.Name()
}
