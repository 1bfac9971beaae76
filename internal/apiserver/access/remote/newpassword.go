package remote

import (
	"context"
	"errors"
	"net/http"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/manager/grants"
	"github.com/skep-dev/skep/internal/manager/state/store"
	"github.com/skep-dev/skep/internal/skepapi"
)

// ChangePassword gives a user a new password, and ends all of the user's sessions. It needs the present password and, if
// that has a second factor, a code. A session neither helps nor is needed, so users without a role can do it too.
func (s *Server) ChangePassword(r *http.Request, name, password, code, newPassword string) error {
	if err := grants.CheckPassword(newPassword); err != nil { // before a code is used up
		return err
	}

	detachConn(r)

	return s.audited(r, func(v store.View, record *skepapi.Audited) error {
		g, err := s.checkPassword(r, v, record, name, password)
		if err != nil {
			return err
		}
		if err := s.checkSecondFactor(r, v, g, code); err != nil {
			return err
		}

		accounts, err := s.Accounts()
		if err != nil {
			return err
		}

		// A client that hangs up must not keep the change out of the audit log.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(r.Context()), codeTime)
		defer cancel()

		if err := accounts.ReplacePassword(ctx, g, newPassword); err != nil {
			return err
		}
		record.Client, record.Status = g.Name, http.StatusOK
		record.Object = "password changed"

		return nil
	})
}

// checkSecondFactor checks a code that came with the password of a grant, if that has a second factor.
func (s *Server) checkSecondFactor(r *http.Request, v store.View, g *cluster.Grant, code string) error {
	if !store.AccountOf(v, g.ID).HasSecondFactor() {
		return nil
	}

	err := s.checkCode(r, v, newProof(g, ""), grants.CodeUse{Code: code})
	if prompt, is := errors.AsType[*skepapi.CodeRequired](err); is {
		return prompt.Cause
	}

	return err
}
