package assign

import (
	"fmt"

	"github.com/skep-dev/skep/internal/nodeapi"
)

// Decode decodes items. body decodes the content of one item.
func Decode(in []*Item, body func([]byte, any) error) ([]nodeapi.Item, error) {
	out := make([]nodeapi.Item, len(in))
	for i, w := range in {
		out[i] = nodeapi.Item{Kind: w.Kind, ID: w.ID}
		if w.isDeletion() {
			continue
		}
		if err := decode(&out[i], w.Body, body); err != nil {
			return nil, fmt.Errorf("item %d %s: %w", w.Kind, w.ID, err)
		}
	}
	return out, nil
}

func decode(it *nodeapi.Item, from []byte, body func([]byte, any) error) error {
	var v any
	switch it.Kind {
	case nodeapi.ItemTask:
		v = allocate(&it.Task)
	case nodeapi.ItemNetwork:
		v = allocate(&it.Network)
	case nodeapi.ItemPeer:
		v = allocate(&it.Peer)
	case nodeapi.ItemEndpoint:
		v = allocate(&it.Endpoint)
	case nodeapi.ItemService, nodeapi.ItemGuarded, nodeapi.ItemProxied:
		v = allocate(&it.Service)
	case nodeapi.ItemSecret, nodeapi.ItemProvided, nodeapi.ItemCertificate:
		v = allocate(&it.Secret)
	case nodeapi.ItemConfig:
		v = allocate(&it.Config)
	case nodeapi.ItemVolume:
		v = allocate(&it.Volume)
	case nodeapi.ItemHost:
		v = allocate(&it.Host)
	case nodeapi.ItemGateway:
		v = allocate(&it.Gateway)
	case nodeapi.ItemRoute:
		v = allocate(&it.Route)
	case nodeapi.ItemSeal:
		v = allocate(&it.Seal)
	case nodeapi.ItemBorder:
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
