package httpapi

import (
	"context"
	"encoding/json"
	"net/http"
	"net/netip"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/network"

	"github.com/skep-dev/skep/internal/api/filters"
	"github.com/skep-dev/skep/internal/apiserver/networks"
	"github.com/skep-dev/skep/internal/errs"
)

// Networks contains the networks of the host and of the swarm, which the API shows as one list.
// *networks.Networks implements it.
type Networks interface {
	List(ctx context.Context) (all []network.Inspect, missing, err error)
	Find(ctx context.Context, ref, scope string) (network.Inspect, error)
	Create(ctx context.Context, req network.CreateRequest) (network.CreateResponse, error)
	Remove(ctx context.Context, ref string) error
	Prune(ctx context.Context, match func(network.Inspect) bool) (removed []string, err error)
}

// Endpoints is the part of the engine that connects containers to networks.
type Endpoints interface {
	ConnectNetwork(ctx context.Context, ref, network string, cfg *network.EndpointSettings) error
	DisconnectNetwork(ctx context.Context, ref, network string, force bool) error
}

// networkHandlers serves networks.
type networkHandlers struct {
	networks  Networks
	endpoints Endpoints
}

func (h *networkHandlers) routes() []route {
	return []route{
		{"GET /networks", reads, listing, 0, h.list},
		{"POST /networks/create", writes, slow, spec, h.create},
		{"POST /networks/prune", writes, slow, 0, h.prune},
		{"GET /networks/{id}", reads, quick, 0, h.inspect},
		{"POST /networks/{id}/connect", writes, slow, spec, h.connect},
		{"POST /networks/{id}/disconnect", writes, slow, spec, h.disconnect},
		{"DELETE /networks/{id}", writes, slow, 0, h.remove},
	}
}

func (h *networkHandlers) list(w http.ResponseWriter, r *http.Request) error {
	filters, err := knownFilters(r, filters.Networks)
	if err != nil {
		return err
	}
	for t := range filters["type"] {
		if t != "custom" && t != "builtin" {
			return errs.Invalidf("invalid filter: 'type'='%s'", t)
		}
	}
	dangling, err := boolFilter(filters, "dangling", false)
	if err != nil {
		return err
	}
	all, missing, err := h.networks.List(r.Context())
	if err != nil {
		return err
	}
	// The answer is a list without a field for warnings, so a header has it. 199 is "miscellaneous warning" of RFC 7234.
	if missing != nil {
		w.Header().Set("Warning", "199 skep "+strconv.Quote("the swarm's networks are missing: "+missing.Error()))
	}
	return writeAs(w, r, http.StatusOK, all, func(all []network.Inspect) (any, error) {
		list := []network.Summary{}
		for _, n := range all {
			unused := len(n.Containers) == 0 && !networks.Predefined(n.Name)
			if matchNetwork(n, filters) && (len(filters["dangling"]) == 0 || dangling == unused) {
				list = append(list, network.Summary{Network: withEmptyFields(n).Network})
			}
		}
		return list, nil
	})
}

// matchNetwork reports whether a network passes the filters of a list.
func matchNetwork(n network.Inspect, f filters.Filters) bool {
	return filters.Labels(f, "label", n.Labels) &&
		filters.Exact(f, "driver", n.Driver) && filters.Prefixed(f, "id", n.ID) && filters.Exact(f, "scope", n.Scope) &&
		filters.Any(f, "name", func(v string) bool { return strings.Contains(n.Name, v) }) &&
		filters.Any(f, "type", func(v string) bool { return (v == "builtin") == networks.Predefined(n.Name) })
}

// withEmptyFields replaces nil maps by empty ones, as clients expect them.
func withEmptyFields(n network.Inspect) network.Inspect {
	if n.Containers == nil {
		n.Containers = map[string]network.EndpointResource{}
	}
	if n.Options == nil {
		n.Options = map[string]string{}
	}
	if n.Labels == nil {
		n.Labels = map[string]string{}
	}
	return n
}

func (h *networkHandlers) inspect(w http.ResponseWriter, r *http.Request) error {
	n, err := h.networks.Find(r.Context(), r.PathValue("id"), r.URL.Query().Get("scope"))
	if err != nil {
		return err
	}
	if !boolParam(r.URL.Query(), "verbose") {
		n.Services = nil
	}
	if apiBefore(r, "1.52") {
		n.Status = nil
	}
	return writeAs(w, r, http.StatusOK, n, func(n network.Inspect) (any, error) { return withEmptyFields(n), nil })
}

func (h *networkHandlers) create(w http.ResponseWriter, r *http.Request) error {
	req, err := readNetwork(r)
	if err != nil {
		return err
	}
	if strings.TrimSpace(req.Name) == "" {
		return errs.Invalidf("invalid network name: name is empty")
	}
	if apiBefore(r, "1.47") {
		req.EnableIPv4 = nil // it had no effect in these versions
	}
	resp, err := h.networks.Create(r.Context(), req)
	if err != nil {
		return err
	}
	return writeJSON(w, r, http.StatusCreated, resp)
}

// readNetwork reads the request for a new network. It checks the subnets first, to return Docker's
// error for an invalid one.
func readNetwork(r *http.Request) (req network.CreateRequest, err error) {
	var raw json.RawMessage
	if err := readJSON(r, &raw); err != nil {
		return req, err
	}
	var plain struct {
		IPAM struct{ Config []struct{ Subnet string } }
	}
	if json.Unmarshal(raw, &plain) == nil {
		for _, c := range plain.IPAM.Config {
			if _, err := netip.ParsePrefix(c.Subnet); err != nil && c.Subnet != "" {
				return req, errs.Invalidf("Invalid subnet %[1]s : invalid CIDR address: %[1]s", c.Subnet)
			}
		}
	}
	if err := json.Unmarshal(raw, &req); err != nil {
		return req, errs.Invalidf("invalid JSON: %v", err)
	}
	err = permit(r, &req) // adds the labels of the client
	return req, err
}

func (h *networkHandlers) remove(w http.ResponseWriter, r *http.Request) error {
	return noContent(w, h.networks.Remove(r.Context(), r.PathValue("id")))
}

func (h *networkHandlers) connect(w http.ResponseWriter, r *http.Request) error {
	var req network.ConnectRequest
	if err := readJSON(r, &req); err != nil {
		return err
	}
	return h.endpoints.ConnectNetwork(r.Context(), req.Container, r.PathValue("id"), req.EndpointConfig)
}

func (h *networkHandlers) disconnect(w http.ResponseWriter, r *http.Request) error {
	var req network.DisconnectRequest
	if err := readJSON(r, &req); err != nil {
		return err
	}
	return h.endpoints.DisconnectNetwork(r.Context(), req.Container, r.PathValue("id"), req.Force)
}

// prune deletes the user's networks that are not in use.
func (h *networkHandlers) prune(w http.ResponseWriter, r *http.Request) error {
	filters, err := knownFilters(r, filters.NetworksPrune)
	if err != nil {
		return err
	}
	matches, err := pruneFilter(filters)
	if err != nil {
		return err
	}
	removed, err := h.networks.Prune(r.Context(), func(n network.Inspect) bool {
		return matches(n.Labels, n.Created.Unix()) && !rightsOf(r).KeepsNetwork(&n.Network)
	})
	if err != nil {
		return err
	}
	return writeJSON(w, r, http.StatusOK, network.PruneReport{NetworksDeleted: removed})
}
