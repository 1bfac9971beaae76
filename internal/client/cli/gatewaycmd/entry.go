package gatewaycmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/docker/cli/cli/command"
	"github.com/spf13/pflag"

	"github.com/skep-dev/skep/internal/client/gatewayclient"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/limit/poll"
	"github.com/skep-dev/skep/internal/skepapi"
	"github.com/skep-dev/skep/internal/specs/labels"
)

// entryOptions are the flags of `skep gateway enable` about DNS records and floating addresses.
type entryOptions struct {
	cluster.EntrySettings
	floats []string
}

func (o *entryOptions) add(f *pflag.FlagSet) {
	f.StringSliceVar(&o.Records, "records", nil, `Keep the A and AAAA records of these names at the nodes whose gateways work (needs --dns); "" turns it off`)
	f.DurationVar(&o.RecordsTTL, "records-ttl", o.TTL(), "Time to live of the records of --records")
	f.StringSliceVar(&o.floats, "float", nil, `Keep these floating IP addresses on a node whose gateway works; "" removes them`)
	f.StringVar(&o.FloatImage, "float-image", "", "Image that assigns a floating address to a node, for networks that ignore ARP")
	f.StringVar(&o.FloatSecret, "float-secret", "", "Secret with the credentials for --float-image")
}

// apply changes the settings for which flags were given. Turning an option off also resets those that depend on it.
func (o *entryOptions) apply(s *cluster.GatewaySettings, flags *pflag.FlagSet) error {
	if flags.Changed("records") {
		s.Records, s.ConfirmedRestore = slices.Compact(slices.Sorted(slices.Values(domainNames(o.Records)))), o.ConfirmedRestore
		if len(s.Records) == 0 {
			s.RecordsTTL = 0
		}
	}
	if flags.Changed("records-ttl") {
		if s.RecordsTTL = o.RecordsTTL; s.RecordsTTL == 0 {
			return errors.New("--records-ttl must be at least 1s")
		}
	}
	if flags.Changed("float") {
		s.Floats, s.ConfirmedRestore = nil, o.ConfirmedRestore
		for _, text := range o.floats {
			f, valid := labels.FloatingIP(text)
			if !valid {
				return fmt.Errorf("--float: %q is not a unicast ADDRESS[/LENGTH]", text)
			}
			s.Floats = append(s.Floats, f)
		}
	}
	if flags.Changed("float-image") || len(s.Floats) == 0 {
		s.FloatImage = o.FloatImage
	}
	if flags.Changed("float-secret") || s.FloatImage == "" {
		s.FloatSecret = o.FloatSecret
	}
	return nil
}

// awaitEntry returns the status when the records are written and the floating addresses answer, or one has failed.
func awaitEntry(ctx context.Context, docker command.Cli, status skepapi.GatewayStatus) (_ skepapi.GatewayStatus, err error) {
	if !status.Settings.HasEntry() {
		return status, nil
	}
	for end := time.Now().Add(status.Settings.DNS.Wait() + 5*time.Minute); time.Now().Before(end); {
		// The leader needs up to a second to notice the gateway that started last.
		if err := poll.Sleep(ctx, 1200*time.Millisecond); err != nil {
			return status, err
		}
		if status, err = gatewayclient.Status(ctx, docker); err != nil || !status.Entry.Pending || len(status.Entry.Problems) > 0 {
			return status, err
		}
	}
	return status, errors.New("the records or floating addresses are still pending; see: skep gateway status")
}
