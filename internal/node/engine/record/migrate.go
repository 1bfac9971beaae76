package record

import (
	"errors"
	"os"

	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

// This file converts the records of earlier releases, at the first start that finds them.

// addDockerFile writes the dockerFile of a container that has none.
func (s *Store) addDockerFile(id string) {
	if _, err := os.Lstat(s.File(id, dockerFile)); errors.Is(err, os.ErrNotExist) {
		s.entries[id].writeDockerFile()
	}
}

// FindImage returns the id of the image that has a configuration, and its manifest with
// that configuration. Of several images, the one with that name is preferred.
type FindImage func(config, name string) (id string, manifest ocispec.Descriptor, err error)

// MigrateImages rewrites the records of earlier versions, in which an image's id is the digest of its
// configuration: now it is the digest of its index or manifest. Otherwise, images in use would count as
// unused. A record whose image is not found stays as it is.
func (s *Store) MigrateImages(find FindImage) {
	for _, rec := range s.All() {
		if rec.Manifest != nil { // the current format
			continue
		}
		log := s.log.With("container", rec.ID, "image", rec.ImageName)
		id, manifest, err := find(rec.ImageID, rec.ImageName)
		if err != nil {
			log.Warn("the image of an earlier version's container is not found", "err", err)
			continue
		}
		e, err := s.Find(rec.ID)
		if err == nil {
			err = e.Update(func(rec *Record) { rec.ImageID, rec.Manifest = id, &manifest })
		}
		if err != nil {
			log.Error("container record not written", "err", err)
		}
	}
}
