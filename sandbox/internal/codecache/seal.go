package codecache

import (
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
)

const sealSuffix = ".crc"

// Seal marks a directory with the checksum of its files. The checksum is the name of an empty file, so that several
// sealed directories can be merged.
func Seal(dir string) error {
	mark, err := markOf(dir)
	if err != nil {
		return err
	}
	return os.WriteFile(mark, nil, 0o600)
}

// IsSealed reports whether a directory's files are as they were at Seal. It detects damage, but not forgery.
func IsSealed(dir string) bool {
	mark, err := markOf(dir)
	if err == nil {
		_, err = os.Stat(mark)
	}
	return err == nil
}

func markOf(dir string) (string, error) {
	sum := crc32.NewIEEE() // Not CRC-32C: wazero's files embed their own, which would cancel out.
	err := pack(sum, dir)
	return filepath.Join(dir, fmt.Sprintf("%08x%s", sum.Sum32(), sealSuffix)), err
}
