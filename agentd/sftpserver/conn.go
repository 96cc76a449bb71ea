// Package sftpserver serves SFTP on a machine that does not have OpenSSH's sftp-server.
//
// Invariant: requests run in order, and each makes the system call that OpenSSH makes, on the path or open file that the client
// named. pkg/sftp alone reorders writes, rewrites paths, and hides mkdir's mode and fsync. It therefore gets one request at a time,
// and the handlers take those details from the packet (draft-ietf-secsh-filexfer-02, and section 4 of OpenSSH's PROTOCOL).
package sftpserver

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"os"
	"sync"

	"github.com/pkg/sftp"
	"golang.org/x/crypto/ssh"
)

// These are types of packets.
const (
	typeVersion, typeClose, typeFstat, typeSetstat, typeFsetstat, typeMkdir, typeHandle, typeExtended = 2, 4, 8, 9, 10, 14, 102, 200
)

const (
	fsyncExtension = "fsync@openssh.com"
	maxPacket      = 256 << 10 // as in OpenSSH
)

// packet is the beginning of most requests, and of a reply with a handle.
type packet struct {
	Type uint8
	ID   uint32
	Path string // or a handle
	Rest []byte `ssh:"rest"`
}

// server is the library's connection, and its handlers.
type server struct {
	in   io.Reader
	out  io.Writer
	turn sync.Mutex // locked from the start of a request to the end of its reply

	request    packet
	unread     bytes.Buffer // what the library has yet to read of the request
	reply      []byte       // what it has written of the reply
	justOpened *os.File
	files      map[string]*os.File // by handle
}

// Serve answers requests until the input ends.
func Serve(in io.Reader, out io.Writer) error {
	s := &server{in: in, out: out, files: map[string]*os.File{}}
	err := sftp.NewRequestServer(s, sftp.Handlers{FileGet: s, FilePut: s, FileCmd: s, FileList: s}).Serve()
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

func (s *server) Read(p []byte) (int, error) {
	if s.unread.Len() > 0 {
		return s.unread.Read(p)
	}

	s.turn.Lock()
	var length uint32
	if err := binary.Read(s.in, binary.BigEndian, &length); err != nil {
		return 0, err
	}
	if length == 0 || length > maxPacket {
		return 0, errors.New("malformed SFTP request")
	}

	raw := make([]byte, length)
	if _, err := io.ReadFull(s.in, raw); err != nil {
		return 0, err
	}

	raw = s.examine(raw)
	s.unread.Write(binary.BigEndian.AppendUint32(nil, uint32(len(raw))))
	s.unread.Write(raw)
	return s.unread.Read(p)
}

// examine records a request. It passes mkdir and fsync on as setstat, whose handler gets the attributes.
func (s *server) examine(raw []byte) []byte {
	s.request = packet{}
	ssh.Unmarshal(raw, &s.request) // the library rejects a malformed request
	switch r := &s.request; r.Type {
	case typeClose:
		delete(s.files, r.Path)
	case typeMkdir:
		raw[0] = typeSetstat
	case typeExtended:
		name := r.Path
		r.Path, r.Rest = cutString(r.Rest)
		if name == fsyncExtension {
			return ssh.Marshal(packet{Type: typeSetstat, ID: r.ID, Rest: make([]byte, 4)})
		}
	}
	return raw
}

func cutString(b []byte) (text string, rest []byte) {
	var fields struct {
		Text string
		Rest []byte `ssh:"rest"`
	}
	ssh.Unmarshal(b, &fields)
	return fields.Text, fields.Rest
}

func (s *server) Write(p []byte) (int, error) {
	s.reply = append(s.reply, p...)
	if len(s.reply) < 5 || len(s.reply)-4 < int(binary.BigEndian.Uint32(s.reply)) {
		return len(p), nil
	}
	defer s.turn.Unlock()

	var handle packet
	if s.reply[4] == typeVersion {
		s.reply = append(s.reply, ssh.Marshal(struct{ Name, Version string }{fsyncExtension, "1"})...)
		binary.BigEndian.PutUint32(s.reply, uint32(len(s.reply)-4))
	} else if s.reply[4] == typeHandle && ssh.Unmarshal(s.reply[4:], &handle) == nil {
		s.files[handle.Path] = s.justOpened
	}

	_, err := s.out.Write(s.reply)
	s.reply = s.reply[:0]
	return len(p), err
}

func (s *server) Close() error { return nil }
