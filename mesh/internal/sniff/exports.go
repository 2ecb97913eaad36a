package sniff

import "encoding/binary"

// ExportsStep reports whether a module runs in steps, which it does if it exports "step" and is not a command. It
// parses the export section, because a search of the bytes would also find the names of a Go program's fields.
func ExportsStep(module []byte) bool { return libraryExports(module, "step") }

// ExportsServe reports whether a module is a durable service, which it is if "serve" is its only entry point.
func ExportsServe(module []byte) bool { return libraryExports(module, "serve") && !ExportsStep(module) }

// libraryExports reports whether a module that is not a command has an export.
func libraryExports(module []byte, export string) (found bool) {
	_, list := cutNumber(exportSection(module))
	for len(list) > 0 {
		name, rest := cutBytes(list)
		if string(name) == "_start" || len(rest) == 0 {
			return false
		}
		found = found || string(name) == export
		_, list = cutNumber(rest[1:]) // The export's kind precedes its index.
	}
	return found
}

func exportSection(module []byte) []byte {
	const headerSize, exportsID = 8, 7
	for rest := module[min(len(module), headerSize):]; len(rest) > 0; {
		section, after := cutBytes(rest[1:])
		if rest[0] == exportsID {
			return section
		}
		rest = after
	}
	return nil
}

// cutNumber splits off an unsigned LEB128 number. Nothing remains after a malformed one.
func cutNumber(b []byte) (_ uint64, rest []byte) {
	number, size := binary.Uvarint(b)
	if size <= 0 {
		return 0, nil
	}
	return number, b[size:]
}

// cutBytes splits off bytes that follow their length.
func cutBytes(b []byte) (value, rest []byte) {
	size, rest := cutNumber(b)
	size = min(size, uint64(len(rest)))
	return rest[:size], rest[size:]
}
