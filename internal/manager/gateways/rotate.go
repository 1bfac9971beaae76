package gateways

import (
	"context"
	"encoding/json"
	"path"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/gatewayapi/certstatus"
	"github.com/skep-dev/skep/internal/manager/state/calls"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// RotateKeys deletes the ACME accounts and makes all certificates due, and returns their names. Gateways serve each until
// they have its successor, which has a new key. With localCA, the root of the local CA is replaced too.
func (a *API) RotateKeys(ctx context.Context, localCA bool) ([]string, error) {
	return calls.Ask(ctx, a.calls, "gateway.rotate", localCA, a.rotate)
}

func (a *API) rotate(ctx context.Context, localCA bool) ([]string, error) {
	v := a.calls.Store.View()
	keys := filesBelow(v, certstatus.AccountPrefix)
	if localCA {
		keys = slices.Concat(keys, filesBelow(v, certstatus.RootPrefix))
	}
	if err := a.deleteFiles(ctx, keys); err != nil { // first, so that no order uses the old account
		return nil, err
	}
	names, now := []string{}, time.Now().UTC()
	// A time that the CA has requested would take precedence. Gateways notice a new file at once, but not a deletion.
	err := a.rewriteFiles(ctx, certstatus.RenewalPrefix, func(*cluster.GatewayFile) []byte { return []byte("{}") })
	if err != nil {
		return nil, err
	}
	err = a.rewriteFiles(ctx, certstatus.CertificatePrefix, func(f *cluster.GatewayFile) []byte {
		var c certstatus.Certificate
		if json.Unmarshal(f.Data, &c) != nil || c.PEM == "" { // gateways ignore it
			return nil
		}
		c.RenewAt, names = now, append(names, path.Base(f.ID))
		data, _ := json.Marshal(c) // it was decoded from JSON
		return data
	})
	slices.Sort(names)
	return slices.Compact(names), err
}

// rewriteFiles replaces the data of the files below a prefix by the result of change, unless that is nil.
func (a *API) rewriteFiles(ctx context.Context, prefix string, change func(*cluster.GatewayFile) []byte) error {
	const filesPerEntry = 16
	for part := range slices.Chunk(filesBelow(a.calls.Store.View(), prefix), filesPerEntry) {
		err := a.calls.Edit(ctx, func(v store.View) (changes []store.Change, _ error) {
			for _, f := range part {
				if f = store.GatewayFiles.Get(v, f.ID); f == nil {
					continue
				}
				if data := change(f); data != nil {
					changes = append(changes, store.GatewayFiles.Update(&cluster.GatewayFile{ID: f.ID, Meta: f.Meta, Data: data}))
				}
			}
			return changes, nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}
