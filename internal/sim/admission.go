package sim

import (
	"log/slog"
	"time"

	"github.com/skep-dev/skep/internal/manager/state/reconcile"
	"github.com/skep-dev/skep/internal/manager/state/store"
)

// admission returns a loop in place of gateways.Admission, for which each task that runs has opened its ports.
func admission(st *store.Store, propose reconcile.Propose, log *slog.Logger) reconcile.Loop {
	return reconcile.Loop{
		Name: "admission", Store: st, Kinds: []store.Kind{store.KindTask}, Propose: propose, Log: log,
		Plan: func(time.Time) (todo reconcile.Todo, _ time.Time) {
			for _, t := range st.View().Tasks() {
				if t.Unchecked && t.Active() && t.Status.Serving {
					admitted := *t
					admitted.Unchecked = false
					todo.Add(store.UpdateTask(&admitted))
				}
			}

			return todo, time.Time{}
		},
	}
}
