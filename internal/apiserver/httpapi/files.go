package httpapi

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"io"
	"net/http"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/node/engine"
)

// ContainerFiles is the part of the engine that copies the files of containers.
type ContainerFiles interface {
	StatPath(ctx context.Context, ref, path string) (container.PathStat, error)
	CopyFrom(ctx context.Context, ref, path string, w io.Writer, head func(container.PathStat)) error
	CopyTo(ctx context.Context, ref, path string, tar io.Reader, opts engine.CopyOptions) error
	TaskOf(ref string) (string, error)
	Wait(ctx context.Context, ref string, cond container.WaitCondition) (<-chan engine.WaitResult, error)
	Export(ctx context.Context, ref string, w io.Writer) error
	Changes(ctx context.Context, ref string) ([]container.FilesystemChange, error)
	Commit(ctx context.Context, ref string, opts engine.CommitOptions) (id string, err error)
}

// fileHandlers serves the files of containers.
type fileHandlers struct{ engine ContainerFiles }

func (h *fileHandlers) routes() []route {
	return []route{
		{"GET /containers/{id}/archive", reads, streaming, 0, h.archive}, // also answers HEAD
		{"PUT /containers/{id}/archive", writes, streaming, 0, h.extract},
		{"GET /containers/{id}/export", reads, streaming, 0, h.export},
		{"GET /containers/{id}/changes", reads, quick, 0, h.changes},
		{"POST /commit", writes, slow, huge, h.commit},
	}
}

func archivePath(r *http.Request) (string, error) {
	path := r.URL.Query().Get("path")
	if path == "" {
		return "", errs.Invalidf("bad parameter: 'path' cannot be empty")
	}
	return path, nil
}

// copyContext returns the context of a copy to or from a container. For a limited client it ends when the container's
// task exits, because an admin may have replaced the task in order to take its volumes from the service.
func (h *fileHandlers) copyContext(r *http.Request) (context.Context, func()) {
	ctx, cancel := context.WithCancelCause(r.Context())
	if id := r.PathValue("id"); rightsOf(r).Limited() {
		if task, _ := h.engine.TaskOf(id); task != "" { // the copy reports a missing container
			exited, err := h.engine.Wait(ctx, id, container.WaitConditionNextExit)
			if err != nil {
				cancel(err)
			}
			go func() {
				select {
				case <-exited:
					cancel(errs.Conflictf("the task has ended during the copy"))
				case <-ctx.Done():
				}
			}()
		}
	}
	return ctx, func() { cancel(nil) }
}

// archive sends the file or directory at a path as a tar archive. For HEAD it sends only its
// description.
func (h *fileHandlers) archive(w http.ResponseWriter, r *http.Request) error {
	path, err := archivePath(r)
	if err != nil {
		return err
	}
	head := func(st container.PathStat) {
		raw, err := json.Marshal(st)
		if err == nil {
			w.Header().Set("X-Docker-Container-Path-Stat", base64.StdEncoding.EncodeToString(raw))
		}
	}
	if r.Method == http.MethodHead {
		st, err := h.engine.StatPath(r.Context(), r.PathValue("id"), path)
		if err == nil {
			head(st)
		}
		return err
	}
	w.Header().Set("Content-Type", "application/x-tar")
	ctx, cancel := h.copyContext(r)
	defer cancel()
	return endArchive(h.engine.CopyFrom(ctx, r.PathValue("id"), path, w, head))
}

// extract unpacks a tar archive, which may be compressed, into a directory of a container.
func (h *fileHandlers) extract(w http.ResponseWriter, r *http.Request) error {
	path, err := archivePath(r)
	if err != nil {
		return err
	}
	q := r.URL.Query()
	ctx, cancel := h.copyContext(r)
	defer cancel()
	return h.engine.CopyTo(ctx, r.PathValue("id"), path, r.Body, engine.CopyOptions{
		NoOverwriteDirNonDir: boolParam(q, "noOverwriteDirNonDir"), CopyUIDGID: boolParam(q, "copyUIDGID"),
	})
}

func (h *fileHandlers) export(w http.ResponseWriter, r *http.Request) error {
	w.Header().Set("Content-Type", "application/octet-stream")
	return endArchive(h.engine.Export(r.Context(), r.PathValue("id"), w))
}

func (h *fileHandlers) changes(w http.ResponseWriter, r *http.Request) error {
	list, err := h.engine.Changes(r.Context(), r.PathValue("id"))
	if err != nil {
		return err
	}
	return writeJSON(w, r, http.StatusOK, orEmpty(list))
}

// commit creates an image from a container.
func (h *fileHandlers) commit(w http.ResponseWriter, r *http.Request) error {
	q := r.URL.Query()
	var cfg *container.Config
	if err := readOptionalJSON(r, &cfg); err != nil {
		return err
	}
	ref := q.Get("repo")
	if ref != "" {
		ref = joinTag(ref, q.Get("tag"))
	}
	id, err := h.engine.Commit(r.Context(), q.Get("container"), engine.CommitOptions{
		Ref: ref, Author: q.Get("author"), Message: q.Get("comment"), Changes: q["changes"],
		Pause: !q.Has("pause") || boolParam(q, "pause"), Config: cfg,
	})
	if err != nil {
		return err
	}
	return writeJSON(w, r, http.StatusCreated, container.CommitResponse{ID: id})
}
