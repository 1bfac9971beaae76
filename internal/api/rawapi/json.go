package rawapi

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"

	"github.com/moby/moby/client"
)

// maxAnswer is the maximum size of an answer in JSON.
const maxAnswer = 64 << 20

// GetJSON requests path, and decodes the answer into out.
func GetJSON(ctx context.Context, api client.APIClient, path string, out any) error {
	return CallJSON(ctx, api, "GET", path, nil, out)
}

// CallJSON sends in as JSON, if it is not nil, and decodes the answer into out, if that is not nil.
func CallJSON(ctx context.Context, api client.APIClient, method, path string, in, out any) error {
	var body io.Reader
	if in != nil {
		raw, err := json.Marshal(in)
		if err != nil {
			return err
		}
		body = bytes.NewReader(raw)
	}
	answer, err := Do(ctx, api, method, path, nil, body)
	if err != nil {
		return err
	}
	defer answer.Close()
	raw, err := io.ReadAll(io.LimitReader(answer, maxAnswer)) // a connection is reused only if its answer was read to the end
	if err == nil && out != nil {
		err = json.Unmarshal(raw, out)
	}
	if err != nil {
		return fmt.Errorf("the daemon's answer: %w", err)
	}
	return nil
}
