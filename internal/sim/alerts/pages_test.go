package alerts

import (
	"testing"
	"time"
)

// browse has two clients request the first page for a time, and calls also for every seventh request.
func (s site) browse(d time.Duration, also func(i int)) {
	for i := range int(d / (2 * time.Second)) {
		for client := range 6 {
			s.get(1+client%2, "/", time.Second/3, 200)
		}
		also(i)
	}
}

func TestAPageThatFailsForItsFewClientsIsReported(t *testing.T) {
	for _, clients := range []int{1, 2} {
		simulate(t, 1, func(w *world) {
			s := w.addSite("shop", 1)
			s.browse(2*time.Minute, func(i int) { s.get(1+i%clients, "/report", 0, 200) })
			s.browse(4*time.Minute, func(i int) { s.get(1+i%clients, "/report", 0, 500) })
			w.expect("all", "firing site shop")

			s.browse(10*time.Minute, func(int) { s.get(9, "/report", 0, 401) })
			time.Sleep(2 * day)
			w.expect("all") // neither a refusal nor silence shows that it works

			s.get(1, "/report", 0, 200)
			time.Sleep(3 * time.Minute)
			w.expect("all", "resolved site shop")
		})
	}
}

func TestAScannerThatBreaksAPageSendsNothing(t *testing.T) {
	simulate(t, 1, func(w *world) {
		s := w.addSite("shop", 1)
		s.browse(2*time.Minute, func(int) { s.get(1, "/report", 0, 200) })
		for _, path := range []string{"/report", "/search"} {
			s.browse(20*time.Second, func(int) { s.get(66, path, 0, 200) })
			s.browse(10*time.Minute, func(i int) {
				if i%3 == 0 { // too few for the site as a whole to fail
					s.get(66, path, 0, 500)
				}
			})
		}
		w.expect("all")
	})
}

func TestPagesThatBrokeTogetherRecoverTogetherUnlessTheyStillFail(t *testing.T) {
	for _, stillFails := range []bool{false, true} {
		simulate(t, 1, func(w *world) {
			s := w.addSite("shop", 1)
			for _, status := range []int{200, 200, 500, 500} {
				s.browse(2*time.Minute, func(i int) { s.get(1, []string{"/cart", "/rare"}[i%2], 0, status) })
			}
			w.expect("all", "firing site shop")

			s.browse(10*time.Minute, func(i int) {
				s.get(1, "/cart", 0, 200)
				if stillFails && i%20 == 0 {
					s.get(1, "/rare", 0, 500)
				}
			})
			if stillFails {
				w.expect("all")
				_, _ = w.sites.RetryCertificates(t.Context(), []string{"shop.test"}, nil) // the alert shows the result
				time.Sleep(3 * time.Minute)
			}
			w.expect("all", "resolved site shop")
		})
	}
}
