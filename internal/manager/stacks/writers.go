package stacks

import (
	"cmp"

	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
)

// admin is cluster.VariableWriter.Client for a client with all rights.
const admin = ""

// withWriter returns v with client as the writer of the variables that isWriter selects. known says whether a writer is
// recorded for the variable's present value. Writers of other values are dropped.
func withWriter(v cluster.StackValues, client string, isWriter func(name string, known bool) bool) cluster.StackValues {
	writers := map[string]cluster.VariableWriter{}
	for name, value := range v.AllVariables() {
		if old, sum := v.Writers[name], cluster.VariableSum(value); isWriter(name, old.Sum == sum) {
			writers[name] = cluster.VariableWriter{Client: client, Sum: sum}
		} else if old.Sum == sum {
			writers[name] = old
		}
	}
	if v.Writers = writers; len(writers) == 0 {
		v.Writers = nil
	}
	return v
}

// applyChange returns v with a change, and with its client as the writer of the variables that it sets. An admin stays
// the writer of a variable if another client sets it to the same value.
func applyChange(v cluster.StackValues, c cluster.StackCall[skepapi.ValuesChange]) (cluster.StackValues, error) {
	v, err := c.Body.Apply(v)
	if err != nil {
		return v, err
	}
	client := admin
	if c.Rights != nil {
		client = cmp.Or(c.Client, cluster.UnknownWriter)
	}
	return withWriter(v, client, func(name string, known bool) bool {
		return c.Body.Sets(v, name) && !(known && v.Writers[name].Client == admin)
	}), nil
}

// foreignVariables returns the variables that a limited client other than the caller has set, each with that client's name.
// A variable without a writer, such as a preview's generated one, counts as the caller's own, unless an admin asks about a
// sealed stack.
func foreignVariables(v cluster.StackValues, sealed bool, c cluster.StackCall[skepapi.ValuesQuery]) map[string]string {
	vars, foreign := v.AllVariables(), map[string]string{}
	if len(vars) == 0 {
		return nil
	}
	for name, value := range vars {
		w := v.Writers[name]
		switch known := w.Sum == cluster.VariableSum(value); {
		case known && w.Client != admin && w.Client != c.Client:
			foreign[name] = w.Client
		case !known && sealed && c.Rights == nil:
			foreign[name] = cluster.UnknownWriter
		}
	}
	return foreign
}
