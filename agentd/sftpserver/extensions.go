package sftpserver

import (
	"cmp"
	"encoding/binary"
	"errors"
	"io"
	"math"
	"os"
	"os/user"
	"slices"
	"strings"

	"github.com/pkg/sftp"
	"golang.org/x/crypto/ssh"
	"golang.org/x/sys/unix"
)

// extension is a request from section 4 of OpenSSH's PROTOCOL. serve() gets what follows the name, and returns the reply,
// or nil if the library must send it.
type extension struct {
	name, version string
	serve         func(s *server, arguments []byte) (reply []byte)
}

var extensions = []extension{
	{"posix-rename@openssh.com", "1", withTwoPaths(unix.Rename)},
	{"statvfs@openssh.com", "2", (*server).statFileSystemByPath},
	{"fstatvfs@openssh.com", "2", (*server).statFileSystemByHandle},
	{"hardlink@openssh.com", "1", withTwoPaths(unix.Link)},
	{"fsync@openssh.com", "1", (*server).flush},
	{"lsetstat@openssh.com", "1", (*server).setLinkAttributes},
	{"limits@openssh.com", "1", (*server).limits},
	{"expand-path@openssh.com", "1", (*server).expandPath},
	{"copy-data", "1", (*server).copyData},
	{"home-directory", "1", (*server).homeDirectory},
	{"users-groups-by-id@openssh.com", "1", (*server).ownerNames},
}

func versionReply() []byte {
	const version = 3
	reply := binary.BigEndian.AppendUint32([]byte{typeVersion}, version)
	for _, e := range extensions {
		reply = append(reply, ssh.Marshal(struct{ Name, Version string }{e.name, e.version})...)
	}
	return reply
}

func (s *server) answerExtension() []byte {
	i := slices.IndexFunc(extensions, func(e extension) bool { return e.name == s.request.Path })
	if i < 0 {
		return s.request.status(sftp.ErrSSHFxOpUnsupported)
	}
	return extensions[i].serve(s, s.request.Rest)
}

func withTwoPaths(call func(from, to string) error) func(*server, []byte) []byte {
	return func(s *server, arguments []byte) []byte {
		from, rest := cutString(arguments)
		to, _ := cutString(rest)
		return s.request.status(call(from, to))
	}
}

func (s *server) statFileSystemByPath(arguments []byte) []byte {
	path, _ := cutString(arguments)
	var st unix.Statfs_t
	return s.fileSystemReply(&st, unix.Statfs(path, &st))
}

func (s *server) statFileSystemByHandle(arguments []byte) []byte {
	handle, _ := cutString(arguments)
	f := s.regularFile(handle)
	if f == nil {
		return s.request.status(sftp.ErrSSHFxFailure)
	}

	var st unix.Statfs_t
	return s.fileSystemReply(&st, unix.Fstatfs(int(f.Fd()), &st))
}

func (s *server) fileSystemReply(st *unix.Statfs_t, err error) []byte {
	if err != nil {
		return s.request.status(err)
	}

	const unknownID = 0
	fragmentSize, flags, maxName := systemFields(st)
	body, _ := binary.Append(nil, binary.BigEndian, []uint64{
		uint64(st.Bsize), fragmentSize, st.Blocks, st.Bfree, st.Bavail, st.Files, st.Ffree, st.Ffree, unknownID, flags, maxName,
	})
	return s.request.reply(typeExtendedReply, body)
}

func (s *server) flush(arguments []byte) []byte {
	handle, _ := cutString(arguments)
	f := s.regularFile(handle)
	if f == nil {
		return s.request.status(sftp.ErrSSHFxNoSuchFile)
	}
	return s.request.status(f.Sync())
}

// setLinkAttributes passes the request on as setstat, so that the library decodes the attributes.
func (s *server) setLinkAttributes(arguments []byte) []byte {
	s.forLibrary = s.request.reply(typeSetstat, arguments)
	s.request.Path, _ = cutString(arguments)
	return nil
}

func (s *server) limits([]byte) []byte {
	const unknownHandleLimit = 0
	body, _ := binary.Append(nil, binary.BigEndian, []uint64{maxPacket, maxData, maxData, unknownHandleLimit})
	return s.request.reply(typeExtendedReply, body)
}

// expandPath takes ~ for the working directory, as OpenSSH does.
func (s *server) expandPath(arguments []byte) []byte {
	path, _ := cutString(arguments)
	if afterTilde, hasTilde := strings.CutPrefix(path, "~"); hasTilde {
		name, rest, _ := strings.Cut(afterTilde, "/")
		home := "."
		if name != "" {
			account, err := user.Lookup(name)
			if err != nil {
				return s.request.status(sftp.ErrSSHFxNoSuchFile)
			}
			home = account.HomeDir
		}
		path = home + "/" + rest
	}
	return s.nameReply(realPath(path))
}

func (s *server) homeDirectory(arguments []byte) []byte {
	name, _ := cutString(arguments)
	if name == "" {
		return s.nameReply(os.UserHomeDir())
	}

	account, err := user.Lookup(name)
	if err != nil {
		return s.request.status(err)
	}
	return s.nameReply(account.HomeDir, nil)
}

func (s *server) nameReply(name string, err error) []byte {
	if err != nil {
		return s.request.status(err)
	}
	return s.request.reply(typeName, ssh.Marshal(struct {
		Count          uint32
		Name, LongName string
		AttributeFlags uint32
	}{Count: 1, Name: name, LongName: name}))
}

type copyRequest struct {
	From               string
	FromOffset, Length uint64 // a length of 0 means up to the end
	To                 string
	ToOffset           uint64
}

func (s *server) copyData(arguments []byte) []byte {
	var r copyRequest
	if err := ssh.Unmarshal(arguments, &r); err != nil {
		return s.request.status(sftp.ErrSSHFxBadMessage)
	}
	return s.request.status(copyRange(s.regularFile(r.From), s.regularFile(r.To), r))
}

func copyRange(from, to *file, r copyRequest) error {
	if from == nil || to == nil {
		return sftp.ErrSSHFxFailure
	}

	fromInfo, _ := from.Stat()
	toInfo, _ := to.Stat()
	if os.SameFile(fromInfo, toInfo) {
		return errors.New("cannot copy a file to itself")
	}

	length := int64(cmp.Or(r.Length, math.MaxInt64))
	copied, err := io.Copy(io.NewOffsetWriter(to, int64(r.ToOffset)), io.NewSectionReader(from, int64(r.FromOffset), length))
	if err == nil && uint64(copied) < r.Length {
		return sftp.ErrSSHFxEOF
	}
	return err
}
