package labels

import (
	"reflect"
	"strings"
	"testing"
	"time"
)

func TestLabelsOfOtherUpdaters(t *testing.T) {
	const every = 5 * time.Minute
	parse := func(text string) map[string]string {
		all := map[string]string{}
		for pair := range strings.FieldsSeq(strings.ReplaceAll(text, "WT.", watchtower)) {
			name, value, _ := strings.Cut(pair, "=")
			all[name] = value
		}
		return all
	}
	for _, c := range []struct {
		service, container string
		want               *Following
	}{
		{"app=shop", "", nil},
		{"skep.follow=1h gantry.services.excluded=true", "", &Following{Every: time.Hour}},
		{"gantry.services.excluded=true gantry.auth.config=a", "", nil},
		{"gantry.services.excluded=false", "", &Following{Every: every, Program: "gantry", Rollback: true}},
		{"gantry.rollback.on_failure=false gantry.update.jobs=true gantry.update.options=--force", "",
			&Following{Every: every, Program: "gantry", Jobs: true, Ignored: []string{"gantry.update.options"}}},
		{"shepherd.auth.config=a", "", &Following{Every: every, Program: "shepherd", Ignored: []string{"shepherd.auth.config"}}},
		{"shepherd.enable=false", "", nil},
		{"swarmpit.service.deployment.autoredeploy=true", "", &Following{Every: every, Program: "swarmpit"}},
		{"swarmpit.service.deployment.autoredeploy=false", "", nil},
		{"", "WT.enable=true WT.cooldown-delay=3d", &Following{Every: every, Program: "watchtower", Age: 72 * time.Hour}},
		{"WT.enable=true WT.cooldown-delay=1d12h", "", &Following{Every: every, Program: "watchtower", Age: 36 * time.Hour}},
		{"WT.enable=true WT.cooldown-delay=1M1.5m", "", &Following{Every: every, Program: "watchtower", Age: 720*time.Hour + 90*time.Second}},
		{"WT.enable=true WT.cooldown-delay=0", "", &Following{Every: every, Program: "watchtower"}},
		{"WT.enable=true WT.cooldown-delay=soon", "", nil},
		{"WT.enable=true WT.cooldown-delay=-1h", "", nil},
		{"WT.enable=true WT.cooldown-delay=99999999w", "", nil},
		{"WT.enable=true", "WT.monitor-only=true", nil},
		{"", "WT.stop-signal=SIGHUP", nil},
	} {
		service := parse(c.service)
		if got, _ := ParseFollowing(Parse(service), service, parse(c.container)); !reflect.DeepEqual(got, c.want) {
			t.Errorf("%q, %q: got %+v, want %+v", c.service, c.container, got, c.want)
		}
	}
}
