package assign

import (
	"fmt"

	"github.com/skep-dev/skep/internal/cluster"
)

// Decode decodes items. body decodes the content of one item.
func Decode(in []*Item, body func([]byte, any) error) ([]cluster.Item, error) {
	out := make([]cluster.Item, len(in))
	for i, w := range in {
		out[i] = cluster.Item{Kind: w.Kind, ID: w.ID}
		if w.forgotten() {
			continue
		}
		if err := decode(&out[i], w.Body, body); err != nil {
			return nil, fmt.Errorf("item %d %s: %w", w.Kind, w.ID, err)
		}
	}
	return out, nil
}

func decode(it *cluster.Item, from []byte, body func([]byte, any) error) error {
	var v any
	switch it.Kind {
	case cluster.ItemTask:
		v = fresh(&it.Task)
	case cluster.ItemNetwork:
		v = fresh(&it.Network)
	case cluster.ItemPeer:
		v = fresh(&it.Peer)
	case cluster.ItemEndpoint:
		v = fresh(&it.Endpoint)
	case cluster.ItemService, cluster.ItemGuarded, cluster.ItemProxied:
		v = fresh(&it.Service)
	case cluster.ItemSecret, cluster.ItemProvided, cluster.ItemCertificate:
		v = fresh(&it.Secret)
	case cluster.ItemConfig:
		v = fresh(&it.Config)
	case cluster.ItemVolume:
		v = fresh(&it.Volume)
	case cluster.ItemHost:
		v = fresh(&it.Host)
	case cluster.ItemGateway:
		v = fresh(&it.Gateway)
	case cluster.ItemRoute:
		v = fresh(&it.Route)
	default:
		return nil // from another version
	}
	return body(from, v)
}

// fresh sets a field to a new value and returns it.
func fresh[T any](field **T) *T {
	*field = new(T)
	return *field
}
