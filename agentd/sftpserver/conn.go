// Package sftpserver serves SFTP on a machine that does not have OpenSSH's sftp-server.
//
// Invariant: requests run in order, and each makes the system call that OpenSSH makes, on the path or open file that the client
// named. pkg/sftp alone reorders writes, rewrites paths, lets a handle's mode choose between reading and writing, and exits at an
// unknown request. It therefore gets one request at a time, and only those that it can serve. The handlers take the details from
// the packet (draft-ietf-secsh-filexfer-02, and section 4 of OpenSSH's PROTOCOL).
//
// The tests compare this server with OpenSSH's, and name the differences.
package sftpserver

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"sync"

	"github.com/pkg/sftp"
	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/agentd/files"
)

// These are the limits of OpenSSH, in bytes.
const (
	maxPacket = 256 << 10
	maxData   = maxPacket - 1024
)

var errMalformed = errors.New("malformed SFTP request")

// server is the library's connection, and its handlers.
type server struct {
	in   io.Reader
	out  io.Writer
	turn sync.Mutex // locked from the start of a request to the end of its reply

	buffer     []byte
	request    packet       // as the client sent it
	forLibrary []byte       // the same request, as the library must get it
	openFlags  uint32       // the flags that the client sent with typeOpen
	unread     bytes.Buffer // what the library has yet to read of the request
	reply      []byte       // what it has written of the reply
	justOpened *file
	files      map[string]*file // by handle
	owners     files.OwnerCache
}

// Serve answers requests until the input ends.
func Serve(in io.Reader, out io.Writer) error {
	s := &server{in: in, out: out, buffer: make([]byte, maxPacket), files: map[string]*file{}}
	handlers := sftp.Handlers{FileGet: s, FilePut: s, FileCmd: s, FileList: s}
	err := sftp.NewRequestServer(s, handlers, sftp.WithRSMaxTxPacket(maxData)).Serve()
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

// Read gives the library the next request that it must serve.
func (s *server) Read(p []byte) (int, error) {
	if s.unread.Len() > 0 {
		return s.unread.Read(p)
	}

	s.turn.Lock()
	for {
		raw, err := s.receive()
		if err != nil {
			return 0, err
		}

		reply := s.answerOrPrepare(raw)
		if reply == nil {
			s.unread.Write(binary.BigEndian.AppendUint32(nil, uint32(len(s.forLibrary))))
			s.unread.Write(s.forLibrary)
			return s.unread.Read(p)
		}

		if _, err := s.out.Write(ssh.Marshal(struct{ Reply []byte }{reply})); err != nil {
			return 0, err
		}
	}
}

func (s *server) receive() ([]byte, error) {
	var length uint32
	if err := binary.Read(s.in, binary.BigEndian, &length); err != nil {
		return nil, err
	}
	if length < headerBytes || length > maxPacket {
		return nil, errMalformed
	}

	_, err := io.ReadFull(s.in, s.buffer[:length])
	return s.buffer[:length], err
}

// answerOrPrepare returns the reply to a request. If the library must serve the request, it sets forLibrary, and returns nil.
func (s *server) answerOrPrepare(raw []byte) (reply []byte) {
	s.request = parsePacket(raw)
	s.forLibrary = raw
	r := &s.request

	switch r.Type {
	case typeInit:
		return versionReply()
	case typeOpen:
		s.prepareOpen()
	case typeClose:
		if s.files[r.Path] == nil {
			return r.status(sftp.ErrSSHFxNoSuchFile)
		}
		delete(s.files, r.Path)
	case typeRead, typeWrite, typeFstat, typeFsetstat:
		if s.regularFile(r.Path) == nil {
			return r.status(sftp.ErrSSHFxFailure)
		}
	case typeReaddir:
		if f := s.files[r.Path]; f == nil || !f.isDir {
			return r.status(sftp.ErrSSHFxFailure)
		}
	case typeMkdir:
		s.forLibrary[0] = typeSetstat // only that handler gets the attributes
	case typeExtended:
		return s.answerExtension()
	default:
		if r.Type < typeOpen || r.Type > typeSymlink {
			return r.status(sftp.ErrSSHFxOpUnsupported)
		}
	}
	return nil
}

// prepareOpen makes the library treat every file as readable and writable. It would serve a read of a write-only file as a write.
func (s *server) prepareOpen() {
	if flags := s.request.Rest; len(flags) >= 4 {
		s.openFlags = binary.BigEndian.Uint32(flags)
		binary.BigEndian.PutUint32(flags, s.openFlags|openRead|openWrite)
	}
}

// regularFile returns nil unless the handle belongs to a file that typeOpen has opened.
func (s *server) regularFile(handle string) *file {
	if f := s.files[handle]; f != nil && !f.isDir {
		return f
	}
	return nil
}

// Write takes the library's reply, and sends it once it is complete.
func (s *server) Write(p []byte) (int, error) {
	s.reply = append(s.reply, p...)
	if len(s.reply) < 5 || len(s.reply)-4 < int(binary.BigEndian.Uint32(s.reply)) {
		return len(p), nil
	}
	defer s.turn.Unlock()

	if s.reply[4] == typeHandle {
		s.files[parsePacket(s.reply[4:]).Path] = s.justOpened
	}

	_, err := s.out.Write(s.reply)
	s.reply = s.reply[:0]
	return len(p), err
}

func (s *server) Close() error { return nil }
