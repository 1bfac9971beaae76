package dashboard

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net/url"
	"time"
)

const (
	maxAnswer = 32 << 20 // bytes of an answer for which Docker's client has no method
	// detailTime is how long a page waits for a list that only adds details. Without a leader no answer would come.
	detailTime = 2 * time.Second
)

// get reads an answer for which Docker's client has no method.
func (s *source) get(ctx context.Context, path string, query url.Values, to any) error {
	return s.call(ctx, "GET", path, query, nil, to)
}

// call sends a request for which Docker's client has no method. request and answer may be nil.
func (s *source) call(ctx context.Context, method, path string, query url.Values, request, answer any) error {
	var body io.Reader
	if request != nil {
		data, err := json.Marshal(request)
		if err != nil {
			return err
		}
		body = bytes.NewReader(data)
	}
	r, err := s.raw.Do(ctx, method, path, query, body)
	if err != nil {
		return err
	}
	defer r.Close()
	data, err := io.ReadAll(io.LimitReader(r, maxAnswer)) // to the end, so that the connection can be used again
	if err != nil || answer == nil {
		return err
	}
	return json.Unmarshal(data, answer)
}

// read returns the cached answer of one of skep's own routes.
func read[T any](ctx context.Context, s *source, path string) (T, error) {
	return cached(ctx, s, path, func(ctx context.Context) (answer T, err error) {
		err = s.get(ctx, path, nil, &answer)
		return answer, err
	})
}

// readDetails is read for a page that also works without the answer.
func readDetails[T any](ctx context.Context, s *source, path string) (T, error) {
	ctx, cancel := context.WithTimeout(ctx, detailTime)
	defer cancel()
	return read[T](ctx, s, path)
}

// request returns a value for change.apply that sends one request.
func (s *source) request(method, path string, body any) func(context.Context) ([]string, error) {
	return func(ctx context.Context) ([]string, error) { return nil, s.call(ctx, method, path, nil, body, nil) }
}
