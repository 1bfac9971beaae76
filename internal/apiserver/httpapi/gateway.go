package httpapi

import (
	"context"
	"net/http"

	"github.com/skep-dev/skep/internal/apiserver/access"
	"github.com/skep-dev/skep/internal/cluster"
	"github.com/skep-dev/skep/internal/skepapi"
)

// Gateway contains the state of the swarm's gateway and its certificates. *gateways.API implements it.
type Gateway interface {
	Status(ctx context.Context) (skepapi.GatewayStatus, error)
	CA(ctx context.Context) (pem string, err error)
	RetryCertificates(ctx context.Context, names []string, rights *cluster.ClientRights) (retried []string, err error)
	RotateKeys(ctx context.Context, localCA bool) (names []string, err error)
	ImportCertificates(ctx context.Context, r skepapi.CertificateImport) (skepapi.ImportedCertificates, error)
	RemoveCertificates(ctx context.Context) error
}

// gatewayHandlers serves the gateway. It is enabled and disabled through the routes of services.
type gatewayHandlers struct{ control func() (Gateway, error) }

func (h *gatewayHandlers) routes() []route {
	return []route{
		{"GET /skep/gateway", reads, slow, 0, h.status},
		{"GET /skep/gateway/ca", reads, quick, 0, h.authority},
		{"POST /skep/gateway/retry", writes, slow, 0, h.retry},
		{"POST /skep/gateway/rotate", writes, slow, 0, h.rotate},
		{"POST /skep/gateway/certificates", writes, slow, huge, h.importCertificates},
		{"DELETE /skep/gateway/certificates", writes, slow, 0, h.removeCertificates},
	}
}

func (h *gatewayHandlers) status(w http.ResponseWriter, r *http.Request) error {
	c, err := h.control()
	if err != nil {
		return err
	}
	status, err := c.Status(r.Context())
	if err != nil {
		return err
	}
	return writeJSON(w, r, http.StatusOK, status)
}

func (h *gatewayHandlers) authority(w http.ResponseWriter, r *http.Request) error {
	c, err := h.control()
	if err != nil {
		return err
	}
	pem, err := c.CA(r.Context())
	if err != nil {
		return err
	}
	return writeJSON(w, r, http.StatusOK, access.Public{Value: map[string]string{"Certificate": pem}})
}

func (h *gatewayHandlers) retry(w http.ResponseWriter, r *http.Request) error {
	c, err := h.control()
	if err != nil {
		return err
	}
	names, err := c.RetryCertificates(r.Context(), r.URL.Query()["name"], rightsOf(r).Rights())
	if err != nil {
		return err
	}
	return writeJSON(w, r, http.StatusOK, access.Public{Value: map[string][]string{"Names": names}})
}

func (h *gatewayHandlers) rotate(w http.ResponseWriter, r *http.Request) error {
	c, err := h.control()
	if err != nil {
		return err
	}
	names, err := c.RotateKeys(r.Context(), boolParam(r.URL.Query(), "local-ca"))
	if err != nil {
		return err
	}
	return writeJSON(w, r, http.StatusOK, map[string][]string{"Names": names})
}

func (h *gatewayHandlers) importCertificates(w http.ResponseWriter, r *http.Request) error {
	var req skepapi.CertificateImport
	if err := readJSON(r, &req); err != nil {
		return err
	}
	c, err := h.control()
	if err != nil {
		return err
	}
	imported, err := c.ImportCertificates(r.Context(), req)
	if err != nil {
		return err
	}
	return writeJSON(w, r, http.StatusOK, access.Public{Value: imported})
}

func (h *gatewayHandlers) removeCertificates(w http.ResponseWriter, r *http.Request) error {
	c, err := h.control()
	if err != nil {
		return err
	}
	if err := c.RemoveCertificates(r.Context()); err != nil {
		return err
	}
	w.WriteHeader(http.StatusNoContent)
	return nil
}
