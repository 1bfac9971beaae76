package clusterport

import (
	"fmt"

	"github.com/fxamacker/cbor/v2"
	"google.golang.org/grpc/mem"
)

// Limits of messages from managers.
const (
	MaxDown    = 16 << 20  // a message from a manager
	maxAnswer  = 256 << 20 // an answer of package control; the list of all tasks can have tens of megabytes
	MaxHeaders = 16 << 10  // headers of a call
)

// Codec encodes messages as CBOR (RFC 8949). Unknown fields are ignored, since other versions may
// send them. Malformed messages are errors.
type Codec struct {
	enc cbor.EncMode
	dec cbor.DecMode
}

// NewCodec returns the codec of the cluster port.
func NewCodec() (*Codec, error) {
	enc, err := cbor.EncOptions{
		Sort:          cbor.SortBytewiseLexical, // equal values must have equal bytes on every manager; see assign.Held
		Time:          cbor.TimeRFC3339NanoUTC,
		NilContainers: cbor.NilContainerAsNull,
	}.EncMode()
	if err != nil {
		return nil, err
	}
	dec, err := cbor.DecOptions{
		DupMapKey:        cbor.DupMapKeyEnforcedAPF,
		MaxNestedLevels:  24,
		MaxArrayElements: 1 << 20,
		MaxMapPairs:      1 << 16,
		IndefLength:      cbor.IndefLengthForbidden,
		// Invalid texts from container runtimes must not end the session of a node. They are
		// corrected where they are stored.
		UTF8: cbor.UTF8DecodeInvalid,
	}.DecMode()
	if err != nil {
		return nil, err
	}
	return &Codec{enc: enc, dec: dec}, nil
}

// Marshal implements gRPC's codec.
func (c *Codec) Marshal(v any) (mem.BufferSlice, error) {
	b, err := c.enc.Marshal(v)
	if err != nil {
		return nil, fmt.Errorf("message %T: %w", v, err)
	}
	return mem.BufferSlice{mem.SliceBuffer(b)}, nil
}

// Unmarshal implements gRPC's codec.
func (c *Codec) Unmarshal(data mem.BufferSlice, v any) error {
	if in, ok := v.(*limitedMessage); ok {
		if in.size, v = data.Len(), in.into; in.size > in.maxSize {
			return nil // Service.receive compares the sizes and returns the error
		}
	}
	if err := c.dec.Unmarshal(data.Materialize(), v); err != nil {
		return fmt.Errorf("message %T: %w", v, err)
	}
	return nil
}

// Encode encodes a value that is stored for later messages.
func (c *Codec) Encode(v any) ([]byte, error) { return c.enc.Marshal(v) }

// Decode decodes the result of Encode.
func (c *Codec) Decode(b []byte, v any) error { return c.dec.Unmarshal(b, v) }

// Name implements gRPC's codec.
func (c *Codec) Name() string { return "cbor" }
