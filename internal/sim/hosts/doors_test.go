package hosts

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/network"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/assign"
	"github.com/skep-dev/skep/internal/manager/control"
	"github.com/skep-dev/skep/internal/nodeapi"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/testenv"
)

func (s *shop) changeDoors(add, remove []cluster.Door) (skepapi.SealStatus, error) {
	return s.stacks().Seal(s.Context(), "shop", skepapi.SealRequest{Add: cluster.SealLists{Doors: add}, Remove: cluster.SealLists{Doors: remove}})
}

// doorModel compares what the node is sent with the doors that an admin has opened.
type doorModel struct {
	*shop
	opened  map[string]string // the id of the service to which each name was opened
	planner *assign.Planner
	cursor  assign.Cursor
	items   map[string]nodeapi.Item
}

// TestRandomCommandsKeepDoorsNarrow opens and closes doors while their services and network are removed and created again.
func TestRandomCommandsKeepDoorsNarrow(t *testing.T) {
	for _, n := range testenv.Seeds(t, 2) {
		t.Run(fmt.Sprint("seed", n), func(t *testing.T) {
			withShop(t, func(t *testing.T, s *shop) {
				m := &doorModel{shop: s, opened: map[string]string{}, planner: assign.New(json.Marshal), items: map[string]nodeapi.Item{}}
				s.must(s.seal())
				s.must(s.create(member("shop_web", 2, func(x *spec) { x.TaskTemplate.ContainerSpec.Hostname = "db" })))
				r := rand.New(rand.NewPCG(n, n))
				for range 60 {
					m.command(r)
					time.Sleep(30 * time.Second)
					m.check()
				}
			})
		})
	}
}

func (m *doorModel) command(r *rand.Rand) {
	name := []string{"bank_db", "bank_cache"}[r.IntN(2)]
	door, svc := []cluster.Door{{Service: name, Port: 5432}}, m.API().Store.View().ServiceByName(name)
	switch choice := r.IntN(8); {
	case svc == nil:
		m.must(m.create(member(name, 1)))
	case choice < 3:
		_, err := m.changeDoors(door, nil)
		m.must(err)
		m.opened[name] = svc.ID
	case choice == 3 && m.opened[name] != "":
		_, err := m.changeDoors(nil, door)
		m.must(err)
		delete(m.opened, name)
	case choice <= 5:
		m.must(m.update(member(name, r.Uint64N(3)), control.ServiceOptions{}))
	case choice == 6:
		m.must(m.API().Services.Remove(m.Context(), name))
	default: // as stack rm does, while the sealed tasks are in the network
		for _, s := range m.API().Store.View().Services() {
			if strings.HasPrefix(s.Spec.Name, "bank_") {
				m.must(m.API().Services.Remove(m.Context(), s.ID))
			}
		}
		m.must(m.API().Networks.Remove(m.Context(), "bank_net"))
		_, err := m.API().Networks.Create(m.Context(), network.CreateRequest{Name: "bank_net", Driver: "overlay", Labels: inStack("bank")})
		m.must(err)
	}
}

func (m *doorModel) check() {
	v := m.API().Store.View()
	m.must(m.planner.Plan(v, func(*cluster.Task) bool { return false }))
	sent, complete := m.planner.Next(v.Nodes()[0].ID, &m.cursor)
	items, err := assign.Decode(assign.Latest(sent), json.Unmarshal)
	if m.must(err); complete {
		clear(m.items)
	}
	for _, it := range items {
		m.items[fmt.Sprint(it.Kind, it.ID)] = it
	}
	var got, want []netip.Addr
	for _, d := range m.items[fmt.Sprint(nodeapi.ItemSeal, "shop")].Seal.Doors {
		got = append(got, m.items[fmt.Sprint(nodeapi.ItemBorder, nodeapi.BorderID)].Border.Targets[d.Target()].Tasks...)
	}
	web := m.tasks("shop_web")
	for name, id := range m.opened {
		if v.Service(id) == nil {
			continue
		}
		bank := v.NetworkByName("bank_net").ID
		for _, t := range m.tasks(name) {
			want = append(want, t.AddrIn(bank))
		}
		for _, t := range web {
			if e := m.items[fmt.Sprint(nodeapi.ItemEndpoint, bank+"/"+t.ID)].Endpoint; e == nil || e.Hostname != "" || len(e.Names) > 0 {
				m.Fatalf("a sealed task is in the network of %s as %+v, want an endpoint without names", name, e)
			}
		}
	}
	if got, want := cluster.SortedAddrs(got), cluster.SortedAddrs(want); !slices.Equal(got, want) || len(web) != 2 {
		m.Fatalf("the doors %v of %d tasks lead to %v, want %v", m.opened, len(web), got, want)
	}
}

func TestASealRefusesWrongDoorsAndWarnsOfOpenNodes(t *testing.T) {
	withShop(t, func(t *testing.T, s *shop) {
		s.must(s.seal())
		s.must(s.create(member("shop_web", 0)))
		s.must(s.create(member("bank_alone", 0, attached("none"))))
		for words, d := range map[string]cluster.Door{
			"not found": {Service: "bank_db", Port: 1}, "which reaches it already": {Service: "shop_web", Port: 1},
			"no overlay network": {Service: "bank_alone", Port: 1}, "needs a port": {Address: "10.0.5.7"},
			"one machine": {Address: "169.254.0.1", Port: 1}, "use --service": {Address: "bank_db", Port: 1},
		} {
			_, err := s.changeDoors([]cluster.Door{d}, nil)
			s.refused(d.String(), err, words)
		}
		node := cluster.SealLists{Addresses: []netip.Prefix{netip.PrefixFrom(s.Hosts[0].ip, 32)}}
		st, err := s.stacks().Seal(t.Context(), "shop", skepapi.SealRequest{Add: node})
		if s.must(err); len(st.Warnings) != 1 || !strings.Contains(st.Warnings[0], "--service NAME:PORT") {
			t.Errorf("the warnings for an open node: %q", st.Warnings)
		}
	})
}
