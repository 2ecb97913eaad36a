package engine

import (
	"encoding/binary"

	"github.com/tetratelabs/wazero/api"
	esys "github.com/tetratelabs/wazero/experimental/sys"
)

// An errno is an error number of WASI preview 1; zero is success.
type errno = uint32

const (
	errnoBADF        = 8
	errnoEXIST       = 20
	errnoFAULT       = 21
	errnoFBIG        = 22
	errnoILSEQ       = 25
	errnoINVAL       = 28
	errnoIO          = 29
	errnoISDIR       = 31
	errnoMFILE       = 33
	errnoNAMETOOLONG = 37
	errnoNOENT       = 44
	errnoNOSPC       = 51
	errnoNOTDIR      = 54
	errnoNOTEMPTY    = 55
	errnoNOTSOCK     = 57
	errnoNOTSUP      = 58
	errnoPERM        = 63
	errnoROFS        = 69
	errnoSPIPE       = 70
	errnoXDEV        = 75
	errnoNOTCAPABLE  = 76
)

var errnos = map[esys.Errno]errno{esys.EBADF: errnoBADF, esys.EEXIST: errnoEXIST, esys.EINVAL: errnoINVAL,
	esys.EISDIR: errnoISDIR,
	esys.ENOENT: errnoNOENT, esys.ENOTDIR: errnoNOTDIR, esys.ENOTEMPTY: errnoNOTEMPTY, esys.EROFS: errnoROFS}

// toErrno converts a file system error to the WASI errno that the guest receives. If the operation stored a more
// specific code in f.errno, toErrno returns that code instead and clears the field.
func (f *fileSystem) toErrno(e esys.Errno) (n errno) {
	if n, f.errno = f.errno, 0; n != 0 || e == 0 {
		return n
	}
	if n, ok := errnos[e]; ok {
		return n
	}
	return errnoIO
}

// calls holds the WASI functions that this package implements. Arguments, environment, random bytes, yield and exit
// are left to wazero.
var calls = map[string]func(call) errno{
	"clock_res_get":           clockResolution,
	"clock_time_get":          clockTime,
	"fd_advise":               fdAdvise,
	"fd_allocate":             fdAllocate,
	"fd_close":                fdClose,
	"fd_datasync":             func(c call) errno { return c.sync(rightDatasync) },
	"fd_fdstat_get":           fdStatus,
	"fd_fdstat_set_flags":     fdSetFlags,
	"fd_fdstat_set_rights":    fdSetRights,
	"fd_filestat_get":         fdStat,
	"fd_filestat_set_size":    fdSetSize,
	"fd_filestat_set_times":   fdSetTimes,
	"fd_pread":                func(c call) errno { return c.transferAt(rightRead, (*openFile).Pread) },
	"fd_prestat_dir_name":     fdPreopenName,
	"fd_prestat_get":          fdPreopen,
	"fd_pwrite":               func(c call) errno { return c.transferAt(rightWrite, (*openFile).Pwrite) },
	"fd_read":                 fdRead,
	"fd_readdir":              fdReaddir,
	"fd_renumber":             fdRenumber,
	"fd_seek":                 fdSeek,
	"fd_sync":                 func(c call) errno { return c.sync(rightSync) },
	"fd_tell":                 fdTell,
	"fd_write":                fdWrite,
	"path_create_directory":   pathMkdir,
	"path_filestat_get":       pathStat,
	"path_filestat_set_times": pathSetTimes,
	"path_link":               noLinks,
	"path_open":               pathOpen,
	"path_readlink":           pathReadlink,
	"path_remove_directory":   pathRmdir,
	"path_rename":             pathRename,
	"path_symlink":            noLinks,
	"path_unlink_file":        pathUnlink,
	"poll_oneoff":             poll,
	"sock_accept":             noSockets,
	"sock_recv":               noSockets,
	"sock_send":               noSockets,
	"sock_shutdown":           noSockets,
}

// A call is one WASI call in progress. Its methods refer to the call's arguments by position.
type call struct {
	r   *run
	fs  *fileSystem
	mem api.Memory
	arg []uint64
}

var le = binary.LittleEndian

// u32 returns argument i as 32 bits. The upper half of the stack word is undefined.
func (c call) u32(i int) uint32 { return uint32(c.arg[i]) }

// bytes returns the n bytes of the guest's memory that argument i points to.
func (c call) bytes(i int, n uint32) ([]byte, errno) {
	if c.r.mem.held() > 0 { // a module need not have a memory
		if b, ok := c.mem.Read(c.u32(i), n); ok {
			return b, 0
		}
	}
	return nil, errnoFAULT
}

// put writes 64-bit words to the guest address in argument i.
func (c call) put(i int, words ...uint64) errno {
	b, e := c.bytes(i, 8*uint32(len(words)))
	if e != 0 {
		return e
	}
	for k, w := range words {
		le.PutUint64(b[8*k:], w)
	}
	return 0
}

func noLinks(call) errno { return errnoNOTSUP }

func noSockets(c call) errno {
	if _, e := c.descriptor(0, 0); e != 0 {
		return e
	}
	return errnoNOTSOCK
}
