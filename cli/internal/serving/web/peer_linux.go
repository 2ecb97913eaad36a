package web

import (
	"encoding/binary"
	"errors"
	"net/netip"

	"golang.org/x/sys/unix"
)

// A socketID is the kernel's inet_diag_sockid. Its ports are big-endian.
type socketID struct {
	LocalPort, RemotePort [2]byte
	Local, Remote         [16]byte
	Interface             uint32
	Cookie                uint64
}

// A socketQuery is a netlink message with an inet_diag_req_v2.
type socketQuery struct {
	Header           unix.NlMsghdr
	Family, Protocol uint8
	_                uint16
	States           uint32
	ID               socketID
}

// A socketReply is a netlink message with an inet_diag_msg.
type socketReply struct {
	Header     unix.NlMsghdr
	_          [4]byte
	ID         socketID
	_          [3]uint32
	UID, Inode uint32
}

var errNoSocket = errors.New("no process holds that socket")

// userOfSocket returns the user who has opened the TCP socket with the given ends on this machine; see sock_diag(7).
// The remote port of a listener is zero.
func userOfSocket(local, remote netip.AddrPort) (uid int, _ error) {
	const anyCookie = ^uint64(0)
	q := socketQuery{Family: unix.AF_INET6, Protocol: unix.IPPROTO_TCP, ID: socketID{Cookie: anyCookie}}
	q.Header = unix.NlMsghdr{Len: uint32(binary.Size(q)), Type: unix.SOCK_DIAG_BY_FAMILY, Flags: unix.NLM_F_REQUEST}
	if local.Addr().Unmap().Is4() {
		q.Family = unix.AF_INET
	}
	binary.BigEndian.PutUint16(q.ID.LocalPort[:], local.Port())
	binary.BigEndian.PutUint16(q.ID.RemotePort[:], remote.Port())
	copy(q.ID.Local[:], local.Addr().Unmap().AsSlice())
	copy(q.ID.Remote[:], remote.Addr().Unmap().AsSlice())
	reply, err := askKernel(q)
	if err != nil {
		return 0, err
	}
	// The kernel reports root for a socket that its process has closed, and a listener in place of a missing connection.
	if reply.Header.Type != unix.SOCK_DIAG_BY_FAMILY || reply.Inode == 0 || reply.ID.RemotePort != q.ID.RemotePort {
		return 0, errNoSocket
	}
	return int(reply.UID), nil
}

func askKernel(q socketQuery) (reply socketReply, _ error) {
	request, err := binary.Append(nil, binary.NativeEndian, q)
	if err != nil {
		return reply, err
	}
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, unix.NETLINK_SOCK_DIAG)
	if err != nil {
		return reply, err
	}
	defer unix.Close(fd)
	if err := unix.Sendto(fd, request, 0, &unix.SockaddrNetlink{Family: unix.AF_NETLINK}); err != nil {
		return reply, err
	}
	// The kernel has queued its reply before Sendto returns. The attributes that do not fit are of no interest.
	buffer := make([]byte, binary.Size(reply))
	if _, _, err := unix.Recvfrom(fd, buffer, unix.MSG_DONTWAIT); err != nil {
		return reply, err
	}
	_, err = binary.Decode(buffer, binary.NativeEndian, &reply)
	return reply, err
}
