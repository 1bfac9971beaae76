package atomicfile

import (
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"strconv"

	"github.com/skep-dev/skep/internal/disk/faultfs"
)

// A record is a file with a checksum and a copy beside it, so that it survives a corrupted byte or the loss
// of the file. The checksum is on the last line and covers all before it. In a PEM record, which other
// programs read too, it is on the first line: text may precede the blocks, but strict parsers reject it after
// them (RFC 7468).
const (
	sumMark    = "\n//crc32c "
	pemSumMark = "crc32c "
	pemMark    = "-----BEGIN "
	copySuffix = ".copy"
	tornSuffix = ".torn"
	maxRecord  = 64 << 20 // bytes
)

func sumTable() *crc32.Table { return crc32.MakeTable(crc32.Castagnoli) }

// Save replaces the record at path by b, as WriteFile does. The copy is not synced, because it is used only
// if the record itself is lost.
func Save(path string, b []byte) error {
	sealed := seal(b)
	if err := WriteFile(path, sealed); err != nil {
		return err
	}
	return writeCopy(path, sealed)
}

// seal returns b with its checksum.
func seal(b []byte) []byte {
	sum := crc32.Checksum(b, sumTable())
	if bytes.HasPrefix(b, []byte(pemMark)) {
		return append(fmt.Appendf(nil, "%s%08x\n", pemSumMark, sum), b...)
	}
	return fmt.Appendf(bytes.Clone(b), "%s%08x\n", sumMark, sum)
}

// unseal returns the content of a record and reports whether its checksum is correct. A record without one is
// accepted: it is from an older version, or was written by hand.
func unseal(raw []byte) (text []byte, ok bool) {
	var stored []byte
	if at := bytes.LastIndex(raw, []byte(sumMark)); at >= 0 {
		text, stored = raw[:at], bytes.TrimSpace(raw[at+len(sumMark):])
	} else if at := bytes.Index(raw, []byte(pemMark)); at > 0 && (raw[0] != '{' && raw[0] != '[') { // JSON may have PEM in a string
		var marked bool
		text = raw[at:]
		stored, marked = bytes.CutPrefix(raw[:at], []byte(pemSumMark))
		if !marked || len(stored) == 0 || stored[len(stored)-1] != '\n' {
			return nil, false
		}
		stored = stored[:len(stored)-1]
	} else {
		return raw, true
	}
	sum, err := strconv.ParseUint(string(stored), 16, 32)
	return text, err == nil && uint32(sum) == crc32.Checksum(text, sumTable())
}

// writeCopy writes a record's copy. If that fails, it removes whatever a damaged disk has at those paths and
// tries again.
func writeCopy(path string, sealed []byte) error {
	tmp := path + copySuffix + ".new"
	write := func() error {
		if err := faultfs.WriteFile(tmp, sealed, 0o600); err != nil {
			return err
		}
		return faultfs.Rename(tmp, path+copySuffix)
	}
	if write() == nil {
		return nil
	}
	return errors.Join(faultfs.RemoveAll(tmp), faultfs.RemoveAll(path+copySuffix), write())
}

// Load returns the content of the record at path, which valid must accept. If the record is damaged or
// missing, Load restores it from its copy and returns the reason as damage. If neither exists, the error is
// fs.ErrNotExist.
func Load(path string, valid func([]byte) error) (b []byte, damage, err error) {
	b, raw, loadErr := load(path, valid)
	if loadErr == nil {
		if copied, err := os.ReadFile(path + copySuffix); err != nil || !bytes.Equal(copied, raw) {
			_ = writeCopy(path, raw) // the next start tries again
		}
		return b, nil, nil
	}
	b, _, err = load(path+copySuffix, valid)
	if err != nil {
		return nil, nil, loadErr
	}
	// On a full disk the repair fails, but the content is valid and the copy remains.
	if !errors.Is(loadErr, fs.ErrNotExist) {
		loadErr = errors.Join(loadErr, SetAside(path))
	}
	return b, errors.Join(loadErr, Save(path, b)), nil
}

// load returns the content of a record and the raw file.
func load(path string, valid func([]byte) error) (text, raw []byte, err error) {
	st, err := os.Stat(path)
	if err != nil {
		return nil, nil, err
	}
	if st.Size() > maxRecord {
		return nil, nil, fmt.Errorf("%s: %d bytes are too large for a record", path, st.Size())
	}
	if raw, err = os.ReadFile(path); err != nil {
		return nil, nil, err
	}
	text, ok := unseal(raw)
	if !ok {
		return nil, nil, fmt.Errorf("%s: checksum mismatch", path)
	}
	if err := valid(text); err != nil {
		return nil, nil, fmt.Errorf("%s: %w", path, err)
	}
	return text, raw, nil
}

// Remove removes a record. It removes the copy first, so that a crash in between leaves the record intact. It
// is not an error if there is no record.
func Remove(path string) error {
	for _, name := range []string{path + copySuffix, path} {
		if err := faultfs.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

// SetAside renames a damaged file, or whatever is at its path, to path.torn, where the operator can find it.
// If nothing is at path, an earlier path.torn is kept.
func SetAside(path string) error {
	if _, err := os.Lstat(path); err != nil {
		return err
	}
	if err := faultfs.RemoveAll(path + tornSuffix); err != nil {
		return err
	}
	return faultfs.Rename(path, path+tornSuffix)
}
