package conditions

import "github.com/skep-dev/skep/internal/manager/store"

// routes returns why the routes of services refuse requests, and why they are unsafe, by the names of the services.
// These depend on other services too, so each pass asks for all.
func routes(v store.View) (refusing, unsafe map[string]string) {
	refusing, unsafe = map[string]string{}, map[string]string{}
	if v.Gateway() == nil {
		return refusing, unsafe
	}
	for id, compiled := range v.Routes() {
		name := v.Service(id).Spec.Name
		if reason := compiled.Refusal(); reason != "" {
			refusing[name] = reason
		}
		if len(compiled.Unsafe) > 0 {
			unsafe[name] = compiled.Unsafe[0]
		}
	}
	return refusing, unsafe
}
