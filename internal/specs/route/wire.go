package route

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
)

// maxEncoded bounds an encoded service. Its labels are bounded, but it may use large middlewares of many others.
const maxEncoded = 2 << 20

// wireService is a Service as managers send it to gateways. Routes name their middlewares by index.
type wireService struct {
	Routes       []wireRoute       `json:",omitempty"`
	Middlewares  []wireMiddleware  `json:",omitempty"`
	Limits       []int             `json:",omitempty"`
	Upstreams    []Upstream        `json:",omitempty"`
	Certificates map[string]string `json:",omitempty"`
}

type wireRoute struct {
	Route
	Match string `json:",omitempty"` // the rule, unless the route has a Claim
	Steps []int  `json:",omitempty"`
}

type wireMiddleware struct {
	Kind    string
	Options json.RawMessage
}

func kindOf(m Middleware) string { return reflect.TypeOf(m).Elem().Name() }

// Encode returns what a gateway needs of the service. If that is too large, all its routes refuse.
func (s *Service) Encode() []byte {
	w := wireService{Upstreams: s.Upstreams, Certificates: s.Certificates}
	size, known := 0, map[Middleware]int{}
	indexes := func(all []Middleware) (list []int) {
		for _, m := range all {
			if _, has := known[m]; !has && size <= maxEncoded {
				options, _ := json.Marshal(m) // all kinds have a JSON form
				known[m], size = len(w.Middlewares), size+len(options)
				w.Middlewares = append(w.Middlewares, wireMiddleware{kindOf(m), options})
			}
			list = append(list, known[m])
		}
		return list
	}
	w.Limits = indexes(s.Limits)
	for _, r := range s.Routes {
		w.Routes = append(w.Routes, wireRoute{r, r.Rule.String(), indexes(r.Middlewares)})
	}
	if size > maxEncoded {
		w.Middlewares, w.Limits = nil, nil
		for i := range w.Routes {
			w.Routes[i].Refuse, w.Routes[i].Steps = true, nil
		}
	}
	data, _ := json.Marshal(w)
	return data
}

// Decode reverses Encode. A later version may send what this one does not know, and that may be a protection. Decode
// then returns an error, and a service in which the routes concerned refuse.
func Decode(data []byte) (*Service, error) {
	var w wireService
	strictErr := decodeStrictly(data, &w)
	if strictErr != nil {
		w = wireService{}
		_ = json.Unmarshal(data, &w) // leniently, to learn the rules of the routes that must refuse
	}
	problems, middlewares := []error{strictErr}, make([]Middleware, len(w.Middlewares))
	for i, m := range w.Middlewares {
		var err error
		middlewares[i], err = m.decode()
		problems = append(problems, err)
	}
	pick := func(indexes []int) (list []Middleware, ok bool) {
		for _, i := range indexes {
			if i < 0 || i >= len(middlewares) || middlewares[i] == nil {
				return nil, false
			}
			list = append(list, middlewares[i])
		}
		return list, true
	}
	limits, limitsOK := pick(w.Limits)
	s, regexps, refuseAll := &Service{Limits: limits, Upstreams: w.Upstreams, Certificates: w.Certificates}, new(budget), strictErr != nil || !limitsOK
	for _, wr := range w.Routes {
		r, ok := wr.Route, false
		r.Middlewares, ok = pick(wr.Steps)
		var err error
		if r.Rule = claimRule(r.Claim); r.Claim.Host == "" {
			r.Rule, err = regexps.parseRule(wr.Match)
		}
		if !r.Refuse { // a route that the leader has marked as refusing may have a rule that is not understood
			problems = append(problems, err)
		}
		if r.Refuse = r.Refuse || !ok || err != nil; r.Rule != nil {
			s.Routes = append(s.Routes, r)
		} else {
			refuseAll = true // without its rule the route is lost, and others would get the requests that it protects
		}
	}
	for i := range s.Routes {
		s.Routes[i].Refuse = s.Routes[i].Refuse || refuseAll
	}
	return s, errors.Join(problems...)
}

func (w wireMiddleware) decode() (Middleware, error) {
	i := slices.IndexFunc(kinds, func(m Middleware) bool { return kindOf(m) == w.Kind })
	if i < 0 {
		return nil, fmt.Errorf("unknown middleware %q", w.Kind)
	}
	m := reflect.New(reflect.TypeOf(kinds[i]).Elem()).Interface()
	if err := decodeStrictly(w.Options, m); err != nil {
		return nil, fmt.Errorf("middleware %s: %w", w.Kind, err)
	}
	return m, nil
}

func decodeStrictly(data []byte, into any) error {
	d := json.NewDecoder(bytes.NewReader(data))
	d.DisallowUnknownFields()
	return d.Decode(into)
}
