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
		if w.isDeletion() {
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
		v = allocate(&it.Task)
	case cluster.ItemNetwork:
		v = allocate(&it.Network)
	case cluster.ItemPeer:
		v = allocate(&it.Peer)
	case cluster.ItemEndpoint:
		v = allocate(&it.Endpoint)
	case cluster.ItemService, cluster.ItemGuarded, cluster.ItemProxied:
		v = allocate(&it.Service)
	case cluster.ItemSecret, cluster.ItemProvided, cluster.ItemCertificate:
		v = allocate(&it.Secret)
	case cluster.ItemConfig:
		v = allocate(&it.Config)
	case cluster.ItemVolume:
		v = allocate(&it.Volume)
	case cluster.ItemHost:
		v = allocate(&it.Host)
	case cluster.ItemGateway:
		v = allocate(&it.Gateway)
	case cluster.ItemRoute:
		v = allocate(&it.Route)
	case cluster.ItemSeal:
		v = allocate(&it.Seal)
	case cluster.ItemBorder:
		v = allocate(&it.Border)
	default:
		return nil // from another version
	}
	return body(from, v)
}

// allocate sets a field to a new value and returns it.
func allocate[T any](field **T) *T {
	*field = new(T)
	return *field
}
