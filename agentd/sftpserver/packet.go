package sftpserver

import (
	"encoding/binary"
	"errors"
	"syscall"

	"github.com/pkg/sftp"
	"golang.org/x/crypto/ssh"
)

// These are types of packets. All types from typeOpen to typeSymlink are requests.
const (
	typeInit          = 1
	typeVersion       = 2
	typeOpen          = 3
	typeClose         = 4
	typeRead          = 5
	typeWrite         = 6
	typeFstat         = 8
	typeSetstat       = 9
	typeFsetstat      = 10
	typeReaddir       = 12
	typeMkdir         = 14
	typeSymlink       = 20
	typeStatus        = 101
	typeHandle        = 102
	typeName          = 104
	typeExtended      = 200
	typeExtendedReply = 201
)

// These are the flags of typeOpen.
const (
	openRead = 1 << iota
	openWrite
	openAppend
	openCreate
	openTruncate
	openExclusive
)

// headerBytes is the size of a packet's type and ID.
const headerBytes = 5

// packet is the beginning of most requests, and of a reply with a handle.
type packet struct {
	Type uint8
	ID   uint32
	Path string // or a handle
	Rest []byte `ssh:"rest"`
}

// parsePacket takes at least headerBytes. Rest is a part of raw.
func parsePacket(raw []byte) packet {
	p := packet{Type: raw[0], ID: binary.BigEndian.Uint32(raw[1:])}
	p.Path, p.Rest = cutString(raw[headerBytes:])
	return p
}

// cutString returns nothing if b does not begin with a string.
func cutString(b []byte) (text string, rest []byte) {
	var fields struct {
		Text string
		Rest []byte `ssh:"rest"`
	}
	ssh.Unmarshal(b, &fields)
	return fields.Text, fields.Rest
}

// reply returns a reply to the request, without its length.
func (p *packet) reply(kind uint8, body []byte) []byte {
	return append(binary.BigEndian.AppendUint32([]byte{kind}, p.ID), body...)
}

// status returns the reply for a result, which can be nil.
func (p *packet) status(err error) []byte {
	code, text := sftp.ErrSSHFxOk, "OK"
	if err != nil {
		code, text = sftp.ErrSSHFxFailure, err.Error()
		errors.As(statusError(err), &code)
	}

	return p.reply(typeStatus, ssh.Marshal(struct {
		Code           uint32
		Text, Language string
	}{Code: uint32(code), Text: text}))
}

// statusError gives an error the status that OpenSSH gives it. Any other failure keeps its text, which names the cause.
func statusError(err error) error {
	errno, _ := errors.AsType[syscall.Errno](err)
	switch errno {
	case syscall.ENOENT, syscall.ENOTDIR, syscall.EBADF, syscall.ELOOP:
		return sftp.ErrSSHFxNoSuchFile
	case syscall.EPERM, syscall.EACCES, syscall.EFAULT:
		return sftp.ErrSSHFxPermissionDenied
	case syscall.ENAMETOOLONG, syscall.EINVAL:
		return sftp.ErrSSHFxBadMessage
	case syscall.ENOSYS:
		return sftp.ErrSSHFxOpUnsupported
	}
	return err
}
