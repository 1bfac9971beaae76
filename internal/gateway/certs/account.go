package certs

import (
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/mholt/acmez/v3/acme"

	"github.com/skep-dev/skep/internal/gatewayapi/certstatus"
	"github.com/skep-dev/skep/internal/gatewayapi/feed"
	"github.com/skep-dev/skep/internal/limit/poll"
)

// account returns the swarm's account at the CA, and sends the CA a changed email address. It registers an account if
// there is none, if the external account binding has changed, or if the stored account's URL is lostURL. lostURL is
// empty, or the URL of an account that the CA no longer knows.
func (a *acmeAuthority) account(ctx context.Context, client *acme.Client, lostURL string) (acme.Account, error) {
	usable := func(s certstatus.Account) bool {
		return s.URL != "" && s.URL != lostURL && (a.cfg.Binding == "" || a.cfg.Binding == s.Binding)
	}
	// An empty Email needs no update: acmez cannot send an empty list of contacts, so the CA keeps the last address.
	emailCurrent := func(s certstatus.Account) bool { return a.cfg.Email == "" || strings.EqualFold(s.Email, a.cfg.Email) }
	stored, err := a.loadAccount(ctx)
	if err != nil || usable(stored) && emailCurrent(stored) {
		return acmeAccount(stored), err
	}
	unlock, err := a.lockAccount(ctx)
	if err != nil {
		return acme.Account{}, err
	}
	defer unlock()
	// Load it again: the last holder of the lock may have registered or changed the account.
	stored, err = a.loadAccount(ctx)
	if err == nil && usable(stored) && !emailCurrent(stored) {
		update := acmeAccount(stored)
		update.Contact, stored.Email = a.contact(), a.cfg.Email
		if _, err = client.UpdateAccount(ctx, update); isProblem(err, acme.ProblemTypeAccountDoesNotExist) {
			stored, err = certstatus.Account{}, nil // a new account is registered below
		}
	}
	if err == nil && !usable(stored) {
		stored, err = a.register(ctx, client)
	}
	if err != nil {
		return acme.Account{}, err
	}
	data, err := json.Marshal(stored)
	if err != nil {
		return acme.Account{}, err
	}
	return acmeAccount(stored), a.storage.retry(ctx, func(ctx context.Context) error { return a.storage.put(ctx, certstatus.AccountKey(a.id), data) })
}

// syncAccount applies changed settings to an existing account, which would otherwise wait for the next order.
func (a *acmeAuthority) syncAccount(ctx context.Context) error {
	stored, err := a.loadAccount(ctx)
	if err == nil && stored.URL != "" {
		_, err = a.account(ctx, a.newClient(&retryRecorder{}), "")
	}
	return err
}

func (a *acmeAuthority) contact() []string {
	if a.cfg.Email == "" {
		return nil
	}
	return []string{"mailto:" + a.cfg.Email}
}

// acmeAccount converts a stored account to the type of the ACME library.
func acmeAccount(s certstatus.Account) acme.Account {
	key, _ := x509.ParseECPrivateKey(s.Key) // the key was checked when the account was loaded
	return acme.Account{Status: acme.StatusValid, Location: s.URL, PrivateKey: key}
}

func (a *acmeAuthority) register(ctx context.Context, client *acme.Client) (s certstatus.Account, err error) {
	key, err := newKey()
	if err != nil {
		return s, err
	}
	directory, err := client.GetDirectory(ctx)
	if err != nil {
		return s, err
	}
	account := acme.Account{Contact: a.contact(), TermsOfServiceAgreed: true, PrivateKey: key}
	if a.cfg.Binding != "" {
		var b certstatus.Binding
		if err := a.storage.ask(ctx, certstatus.CallBinding, certstatus.Request{}, &b); err != nil {
			return s, err
		}
		if b.Directory != a.cfg.Directory || b.KeyID != a.cfg.Binding {
			// The leader has newer settings than this gateway. That counts as an outage, so that no back-off delays the
			// gateway that replaces this one.
			a.storage.outages.Add(1)
			return s, errors.New("the settings of the gateway have changed")
		}
		if err := account.SetExternalAccountBinding(ctx, client, acme.EAB{KeyID: b.KeyID, MACKey: b.Key}); err != nil {
			return s, err
		}
	} else if directory.Meta != nil && directory.Meta.ExternalAccountRequired {
		return s, errors.New("the CA requires an external account: run `skep gateway update --acme-eab-id ID --acme-eab-secret SECRET`")
	}
	if account, err = client.NewAccount(ctx, account); err != nil {
		return s, fmt.Errorf("new account: %w", err)
	}
	der, err := x509.MarshalECPrivateKey(key)
	return certstatus.Account{URL: account.Location, Key: der, Email: a.cfg.Email, Binding: a.cfg.Binding}, err
}

// lockAccount waits for two locks: a.accountLock, which excludes the other queues of this node, and then the account's
// lock in the storage, which excludes other nodes.
func (a *acmeAuthority) lockAccount(ctx context.Context) (unlock func(), err error) {
	select {
	case a.accountLock <- struct{}{}:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	for {
		if l, err := a.storage.tryLock(ctx, certstatus.AccountLock); err == nil {
			return func() {
				l.release(ctx)
				<-a.accountLock
			}, nil
		}
		if poll.Sleep(ctx, a.storage.timing.retry/4) != nil {
			<-a.accountLock
			return nil, ctx.Err()
		}
	}
}

// loadAccount returns the stored account. It is zero if the file is missing or damaged.
func (a *acmeAuthority) loadAccount(ctx context.Context) (s certstatus.Account, err error) {
	data, err := a.load(ctx, certstatus.AccountKey(a.id))
	if err != nil || json.Unmarshal(data, &s) != nil {
		return certstatus.Account{}, err
	}
	if _, err := x509.ParseECPrivateKey(s.Key); err != nil {
		return certstatus.Account{}, nil
	}
	return s, nil
}

// load returns the data of a file, or nil if there is none.
func (a *acmeAuthority) load(ctx context.Context, key string) ([]byte, error) {
	var file feed.File
	err := a.storage.retry(ctx, func(ctx context.Context) (err error) {
		file, err = a.storage.get(ctx, key)
		return err
	})
	if errdefs.IsNotFound(err) {
		return nil, nil
	}
	return file.Data, err
}
