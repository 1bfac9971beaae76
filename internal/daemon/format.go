package daemon

import (
	"fmt"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/skep-dev/skep/internal/disk/atomicfile"
	"github.com/skep-dev/skep/internal/errs"
	"github.com/skep-dev/skep/internal/version"
)

// dataFormat is the format number of the data root. It is increased when earlier versions would
// misread the data, so that they refuse to start. The state of the swarm has its own number; see
// store.Format.
const dataFormat = 1

// formatFile is the file with the data root's format number.
const formatFile = "format"

// checkFormat returns the format of a data root, or 0 if it is new or was written before the number
// existed. If a newer version has written the data, it returns an error.
func checkFormat(root string) (format int, err error) {
	_, _, err = atomicfile.Load(filepath.Join(root, formatFile), func(b []byte) error {
		format, err = strconv.Atoi(strings.TrimSpace(string(b)))
		return err
	})
	if err != nil {
		return 0, nil // a damaged file must not prevent the start
	}
	if format > dataFormat {
		return format, errs.Invalidf("the data in %s was written by a newer skep: it is in format %d, and skep %s reads up to %d. Nothing was changed. "+
			"Install the newer version again, or choose another --data-root", root, format, version.Read().Version, dataFormat)
	}
	return format, nil
}

// saveFormat stores the format of a data root.
func saveFormat(root string) error {
	return atomicfile.Save(filepath.Join(root, formatFile), fmt.Appendln(nil, dataFormat))
}
