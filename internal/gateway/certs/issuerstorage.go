package certs

import (
	"context"
	"errors"
	"io/fs"
	"path"
	"strings"

	"github.com/caddyserver/certmagic"
	"github.com/containerd/errdefs"
)

// issuerStorage implements the part of certmagic.Storage that the ACME issuer uses for the account and for
// challenges. Its calls wait for the end of an outage.
type issuerStorage struct {
	storage *storage
	// running is the context of Manager.Run. Certmagic deletes challenges with a context that never ends.
	running context.Context
	// locked excludes the other queues of this node, which have the same holder name. It guards held.
	locked chan struct{}
	held   *lock
}

func newIssuerStorage(s *storage) *issuerStorage {
	return &issuerStorage{storage: s, locked: make(chan struct{}, 1)}
}

// issuerKey maps the key of a challenge to challengePrefix and leaves other keys as they are.
func issuerKey(key string) string {
	if folder, file := path.Split(key); strings.HasSuffix(folder, "/challenge_tokens/") {
		return challengePrefix + strings.TrimSuffix(file, ".json")
	}
	return key
}

func (s *issuerStorage) Store(ctx context.Context, key string, data []byte) error {
	return s.storage.retry(ctx, func(ctx context.Context) error { return s.storage.put(ctx, issuerKey(key), data) })
}

func (s *issuerStorage) Load(ctx context.Context, key string) (data []byte, err error) {
	err = s.storage.retry(ctx, func(ctx context.Context) error {
		file, err := s.storage.get(ctx, issuerKey(key))
		data = file.Data
		return err
	})
	if errdefs.IsNotFound(err) {
		return nil, fs.ErrNotExist
	}
	return data, err
}

func (s *issuerStorage) Delete(_ context.Context, key string) error {
	if key = issuerKey(key); !strings.HasPrefix(key, challengePrefix) {
		// Certmagic replaces an account that the authority has lost, and fails the order. The next one can succeed.
		s.storage.outages.Add(1)
	}
	return s.storage.retry(s.running, func(ctx context.Context) error { return s.storage.delete(ctx, key) })
}

func (s *issuerStorage) Exists(ctx context.Context, key string) bool {
	_, err := s.Load(ctx, key)
	return err == nil
}

func (s *issuerStorage) List(context.Context, string, bool) ([]string, error) {
	return nil, errors.ErrUnsupported
}

func (s *issuerStorage) Stat(context.Context, string) (certmagic.KeyInfo, error) {
	return certmagic.KeyInfo{}, errors.ErrUnsupported
}

// Lock waits for the lock of the account's registration, the only one that the issuer takes.
func (s *issuerStorage) Lock(ctx context.Context, _ string) error {
	select {
	case s.locked <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	for {
		var err error
		if s.held, err = s.storage.tryLock(ctx, "account"); err == nil {
			return nil
		}
		if !sleep(ctx, s.storage.timing.retry/4) {
			<-s.locked
			return ctx.Err()
		}
	}
}

func (s *issuerStorage) Unlock(ctx context.Context, _ string) error {
	s.held.release(ctx)
	<-s.locked
	return nil
}
