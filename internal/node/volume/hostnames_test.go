package volume

import (
	"maps"
	"testing"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/confine"
)

func TestAHostNameStaysWithItsVolumeAndIsNoPrivilege(t *testing.T) {
	const replica, hostname = "shop_web.1", "0123456789ab"
	labelled := map[string]string{"com.docker.swarm.hostname.shop_web.1": hostname}

	for name, store := range map[string]func(r replacement) error{
		"set by the agent": func(r replacement) error {
			return Keeper{r.Store}.SetHostname(t.Context(), "data", replica, hostname)
		},
		"stored as a label": func(r replacement) error {
			return r.save(record{Name: "data", Labels: labelled})
		},
		"moved or restored": func(r replacement) error {
			r.write(r.Incoming("data", "x"), "new")
			if err := r.Prepare(cluster.TransferVolume{Name: "data", Labels: labelled}, "x"); err != nil {
				return err
			}
			return r.Install(t.Context(), "data", "x", ".old")
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newReplacement(t)
			r.twice(func() error { return store(r) })

			v, err := r.Inspect(t.Context(), "data")
			if adminOnly := confine.Volume(&v, &cluster.ClientRights{}); err != nil || len(adminOnly) > 0 {
				t.Errorf("only an admin may mount the volume: %v, error %v", adminOnly, err)
			}
			if got := (Keeper{r.Store}).Hostname("data", replica); got != hostname {
				t.Errorf("the host name is %q", got)
			}

			if data, err := r.Data("data"); err != nil || !maps.Equal(data.Labels, labelled) {
				t.Errorf("a move gets the labels %v, error %v", data.Labels, err)
			}
			if report, err := (Keeper{r.Store}).Report(); err != nil || !maps.Equal(report.Volumes[0].Labels, labelled) {
				t.Errorf("a backup gets the labels of %+v, error %v", report.Volumes, err)
			}
		})
	}
}
