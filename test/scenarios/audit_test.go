package scenarios

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-dev/skep/test/hosts/fixtures/apiclient"
	"github.com/skep-dev/skep/test/hosts/fleet"
)

func TestAFloodOfRequestsErasesNoRecords(t *testing.T) {
	inSwarm(t, "m1 m2", func(t *testing.T, f *fleet.Fleet) {
		f.Do("m1", "access enable")
		token := f.Do("m1", "access create flood --no-context -q --role operate --stack flood")
		socket := filepath.Join(f.Root, "m2", "flood.sock")
		f.Do("m2", "access socket --role operate "+socket)
		flood, anonymous, local := apiclient.OnNetwork(f, "m1", token), apiclient.OnNetwork(f, "m2", ""), apiclient.OnSocket(f, socket)
		flood.Expect(201, "POST", "/configs/create", `{"Name":"flood_first","Data":"eA=="}`)
		local.Expect(201, "POST", "/volumes/create", `{"Name":"own"}`)
		has := func(what string, lines ...string) {
			f.Eventually(what, func() string {
				log := f.Do("m1", "access log")
				for _, want := range append(lines, "POST /skep/access/create (flood --role operate --stack flood): 201", "(flood_first): 201", "(own): 201") {
					if !strings.Contains(log, want) {
						return fmt.Sprintf("%q is not in %d lines:\n%.2000s", want, strings.Count(log, "\n"), log)
					}
				}
				return ""
			})
		}
		for range 10_500 {
			flood.Expect(404, "POST", "/containers/nope/start", "")
		}
		anonymous.Expect(401, "POST", "/containers/nope/start", "")
		has("the failures are folded", "POST /containers/nope/start: 404 [", ": 401")
		if n := strings.Count(f.Do("m1", "access log"), "/nope/start: 404"); n > 3 {
			t.Errorf("the same failure has %d records", n)
		}
		for range 10_500 {
			local.Expect(200, "POST", "/volumes/prune", "")
		}
		has("the oldest records of the flood are dropped", socket+": the log is full", "/nope/start: 404 [", ": 401")
	})
}
