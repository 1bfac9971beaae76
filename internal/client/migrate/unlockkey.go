package migrate

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"path/filepath"
	"strings"
)

// Only a running Docker returns its unlock key, and the user may have lost it. Storing the key on the hosts would defeat
// autolock, so the client stores it.

func (m *migration) isLocked() bool {
	return m.Swarm != nil && m.Swarm.Spec.EncryptionConfig.AutoLockManagers
}

func (m *migration) keyPath() string {
	return filepath.Join(m.KeyDir, "docker-unlock-key-"+url.QueryEscape(m.Swarm.ID))
}

func (m *migration) saveUnlockKey() error {
	if !m.isLocked() {
		return nil
	}
	if err := os.MkdirAll(m.KeyDir, 0o700); err != nil {
		return err
	}
	f, err := os.OpenFile(m.keyPath(), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(f, m.unlockKey)
	if err = errors.Join(err, f.Sync(), f.Close()); err == nil {
		m.say("Docker's unlock key is in %s. The way back needs it.", m.keyPath())
	}
	return err
}

func (m *migration) loadUnlockKey() error {
	if !m.isLocked() {
		return nil
	}
	f, err := os.Open(cmp.Or(m.KeyFile, m.keyPath()))
	if err != nil {
		return fmt.Errorf("the swarm of Docker is locked: name a file with its key in --unlock-key-file: %w", err)
	}
	defer f.Close()
	key, err := io.ReadAll(io.LimitReader(f, 1<<10))
	m.unlockKey = strings.Trim(string(key), "\ufeff \t\r\n")
	return err
}
